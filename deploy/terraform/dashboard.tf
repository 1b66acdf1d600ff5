# Generated from template.yaml by `make iac`. Edit the template, which also gives the reasons.

resource "aws_cloudwatch_dashboard" "dashboard" {
  count          = local.has_dashboard ? 1 : 0
  dashboard_name = "${var.name}-${local.region}"
  dashboard_body = <<-EOT
    { "widgets": [
      { "type": "alarm", "width": 24, "height": 3, "properties": { "title": "Alarms", "alarms": [
        "${aws_cloudwatch_metric_alarm.no_successful_run_alarm.arn}", "${aws_cloudwatch_metric_alarm.unread_shards_alarm.arn}", "${aws_cloudwatch_metric_alarm.lag_too_high_alarm.arn}", "${aws_cloudwatch_metric_alarm.paused_alarm.arn}",
        "${aws_cloudwatch_metric_alarm.failed_runs_alarm.arn}", "${aws_cloudwatch_metric_alarm.errors_alarm.arn}", "${aws_cloudwatch_metric_alarm.given_up_records_alarm.arn}", "${aws_cloudwatch_metric_alarm.gaps_alarm.arn}",
        "${aws_cloudwatch_metric_alarm.leases_lost_alarm.arn}", "${aws_cloudwatch_metric_alarm.stream_throttles_alarm.arn}", "${aws_cloudwatch_metric_alarm.function_throttles_alarm.arn}",
        "${aws_cloudwatch_metric_alarm.dead_letters_alarm.arn}"${local.filter_alarm}] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Lag of the slowest shard", "stat": "Maximum", ${local.graph},
        "annotations": { "horizontal": [{ "label": "alarm", "value": ${var.lag_alarm} }] },
        "metrics": [["leasehold", "LagMilliseconds", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Records", "stat": "Sum", ${local.graph},
        "metrics": [["leasehold", "Records", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "FilteredRecords", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "GivenUpRecords", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Shards: unread, and held by one run", "stat": "Maximum", ${local.graph},
        "metrics": [["leasehold", "UnreadShards", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "LeasesHeld", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Runs, when they ended", "stat": "Sum", ${local.graph},
        "metrics": [["leasehold", "SuccessfulRuns", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "FailedRuns", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Trouble", "stat": "Sum", ${local.graph},
        "metrics": [["leasehold", "Retries", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "FailedRecords", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "Throttles", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "Gaps", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "MalformedReplies", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Bytes", "stat": "Sum", ${local.graph},
        "metrics": [["leasehold", "Bytes", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Time in the handler", "stat": "Sum", ${local.graph},
        "metrics": [["leasehold", "HandlerMilliseconds", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Leases", "stat": "Sum", ${local.graph},
        "metrics": [["leasehold", "LeasesTaken", "Namespace", "${local.space}", "Stream", "${local.streams}"],
                    ["leasehold", "LeasesLost", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Invocations, when they began", "stat": "Sum", ${local.graph},
        "metrics": [["AWS/Lambda", "Invocations", "FunctionName", "${aws_lambda_function.function.function_name}"],
                    [".", "Errors", ".", "."], [".", "Throttles", ".", "."],
                    [".", "ConcurrentExecutions", ".", ".", { "stat": "Maximum" }]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Length of runs", "stat": "Maximum", ${local.graph},
        "metrics": [["AWS/Lambda", "Duration", "FunctionName", "${aws_lambda_function.function.function_name}"], ["...", { "stat": "p50" }]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Failed ticks", "stat": "Maximum", ${local.graph},
        "metrics": [["AWS/SQS", "ApproximateNumberOfMessagesVisible", "QueueName", "${aws_sqs_queue.dead_letters.name}"]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "Lease table", "stat": "Sum", ${local.graph},
        "metrics": [["AWS/DynamoDB", "ConsumedWriteCapacityUnits", "TableName", "${local.table}"],
                    [".", "ConsumedReadCapacityUnits", ".", "."]] } },
      { "type": "metric", "width": 6, "height": 6, "properties": {
        "title": "CPU, in percent of the quota", "stat": "Maximum", ${local.graph},
        "metrics": [["leasehold", "CpuUtilization", "Namespace", "${local.space}", "Stream", "${local.streams}"]] } },
      { "type": "log", "width": 18, "height": 6, "properties": {
        "title": "Warnings and errors", "region": "${local.region}", "view": "table",
        "query": "SOURCE '${aws_cloudwatch_log_group.function_logs.name}' | filter level in ['WARN', 'ERROR'] | sort @timestamp desc | limit 50" } }
    ] }
  EOT
}
