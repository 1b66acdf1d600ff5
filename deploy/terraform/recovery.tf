# Generated from template.yaml by `make iac`. Edit the template, which also gives the reasons.

resource "aws_cloudwatch_event_bus" "failures" {
  count = local.recovers_from_crashes ? 1 : 0
  name  = "${var.name}-Failures"
  tags  = var.tags
}

resource "aws_cloudwatch_event_rule" "dead_letter_rule" {
  count          = local.recovers_from_crashes ? 1 : 0
  name           = "${var.name}-DeadLetterRule"
  description    = "Sends each failed tick to the queue of failed ticks"
  event_bus_name = aws_cloudwatch_event_bus.failures[0].name
  state          = "ENABLED"
  event_pattern = jsonencode({
    source = ["lambda"]
  })
  tags = var.tags
}

resource "aws_cloudwatch_event_target" "dead_letter_rule" {
  count          = local.recovers_from_crashes ? 1 : 0
  rule           = aws_cloudwatch_event_rule.dead_letter_rule[0].name
  event_bus_name = aws_cloudwatch_event_bus.failures[0].name
  target_id      = "DeadLetters"
  arn            = aws_sqs_queue.dead_letters.arn
  input_path     = "$.detail"
}

resource "aws_sqs_queue_policy" "dead_letter_policy" {
  count = local.recovers_from_crashes ? 1 : 0
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      {
        Effect = "Allow"
        Principal = {
          Service = "events.amazonaws.com"
        }
        Action   = "sqs:SendMessage"
        Resource = aws_sqs_queue.dead_letters.arn
        Condition = {
          ArnEquals = {
            "aws:SourceArn" = aws_cloudwatch_event_rule.dead_letter_rule[0].arn
          }
        }
      },
    ]
  })
  queue_url  = aws_sqs_queue.dead_letters.url
  depends_on = [aws_cloudwatch_event_target.dead_letter_rule]
}

resource "aws_cloudwatch_event_rule" "recovery_rule" {
  count          = local.recovers_from_crashes ? 1 : 0
  name           = "${var.name}-RecoveryRule"
  description    = "Starts a recovery run after a crash"
  event_bus_name = aws_cloudwatch_event_bus.failures[0].name
  state          = var.schedule_state
  event_pattern = jsonencode({
    source        = ["lambda"]
    "detail-type" = ["Lambda Function Invocation Result - Failure"]
    detail = {
      requestPayload = {
        recover = [
          {
            exists = false
          },
        ]
      }
      responsePayload = {
        errorMessage = [
          {
            exists = true
          },
        ]
        errorType = [
          {
            prefix = "Runtime."
          },
          {
            prefix = "Sandbox."
          },
          {
            prefix = "Extension."
          },
          {
            exists = false
          },
        ]
      }
    }
  })
  tags = var.tags
}

resource "aws_cloudwatch_event_target" "recovery_rule" {
  count          = local.recovers_from_crashes ? 1 : 0
  rule           = aws_cloudwatch_event_rule.recovery_rule[0].name
  event_bus_name = aws_cloudwatch_event_bus.failures[0].name
  target_id      = "Function"
  arn            = aws_lambda_function.function.arn
  input          = "{\"recover\": true}"

  retry_policy {
    maximum_retry_attempts       = 0
    maximum_event_age_in_seconds = 60
  }
}

resource "aws_lambda_permission" "recovery_permission" {
  count         = local.recovers_from_crashes ? 1 : 0
  statement_id  = "${var.name}-RecoveryPermission"
  function_name = aws_lambda_function.function.function_name
  action        = "lambda:InvokeFunction"
  principal     = "events.amazonaws.com"
  source_arn    = aws_cloudwatch_event_rule.recovery_rule[0].arn
  depends_on    = [aws_cloudwatch_event_target.recovery_rule]
}
