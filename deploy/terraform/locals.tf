# Generated from template.yaml by `make iac`. Edit the template, which also gives the reasons.

locals {
  stream_name                 = join(",", flatten([var.stream_name]))
  transaction_tables          = join(",", flatten([var.transaction_tables]))
  stream_arn                  = join(",", flatten([var.stream_arn]))
  kms_key_arn                 = join(",", flatten([var.kms_key_arn]))
  consumer_arn                = join(",", flatten([var.consumer_arn]))
  managed_policy_arns         = join(",", flatten([var.managed_policy_arns]))
  subnet_ids                  = join(",", flatten([var.subnet_ids]))
  security_group_ids          = join(",", flatten([var.security_group_ids]))
  has_source_table            = var.source_table != ""
  has_source_arn              = split("/", "${var.source_table}/")[1] != ""
  has_source_stream_arn       = split("/", "${var.source_table}//")[2] != ""
  has_stream_2                = split(",", "${local.stream_name},,,,")[1] != ""
  has_stream_3                = split(",", "${local.stream_name},,,,")[2] != ""
  has_stream_4                = split(",", "${local.stream_name},,,,")[3] != ""
  has_stream_5                = split(",", "${local.stream_name},,,,")[4] != ""
  has_stream_arn              = local.stream_arn != ""
  reads_stream_2              = (!local.has_stream_arn && local.has_stream_2) || split(",", "${local.stream_arn},,,,")[1] != ""
  reads_stream_3              = (!local.has_stream_arn && local.has_stream_3) || split(",", "${local.stream_arn},,,,")[2] != ""
  reads_stream_4              = (!local.has_stream_arn && local.has_stream_4) || split(",", "${local.stream_arn},,,,")[3] != ""
  reads_stream_5              = (!local.has_stream_arn && local.has_stream_5) || split(",", "${local.stream_arn},,,,")[4] != ""
  has_stream_role             = var.stream_role_arn != ""
  reads_kinesis               = !local.has_stream_role && !local.has_source_table
  reads_changes               = !local.has_stream_role && local.has_source_table
  finds_table_stream          = local.reads_changes && !local.has_source_stream_arn
  has_stream_role_external_id = var.stream_role_external_id != ""
  makes_consumer              = var.enhanced_fan_out != false
  makes_consumer_2            = local.makes_consumer ? local.reads_stream_2 : false
  makes_consumer_3            = local.makes_consumer ? local.reads_stream_3 : false
  makes_consumer_4            = local.makes_consumer ? local.reads_stream_4 : false
  makes_consumer_5            = local.makes_consumer ? local.reads_stream_5 : false
  has_consumer_arn            = local.consumer_arn != ""
  subscribes                  = !local.has_stream_role && (local.makes_consumer || local.has_consumer_arn)
  has_kms_key                 = local.kms_key_arn != ""
  has_namespace               = var.namespace != ""
  makes_lease_table           = var.existing_lease_table == ""
  protects_lease_table        = var.deletion_protection == true
  has_target                  = var.target_function_name != ""
  has_target_timeout          = var.target_timeout_ms != ""
  has_until                   = var.until != ""
  has_filter                  = var.filter != ""
  has_deaggregate             = var.deaggregate != "auto"
  has_transactions            = local.transaction_tables != ""
  writes_table_2              = split(",", "${local.transaction_tables},,,,")[1] != ""
  writes_table_3              = split(",", "${local.transaction_tables},,,,")[2] != ""
  writes_table_4              = split(",", "${local.transaction_tables},,,,")[3] != ""
  writes_table_5              = split(",", "${local.transaction_tables},,,,")[4] != ""
  has_given_table             = !local.makes_lease_table || local.has_transactions || local.has_source_table
  has_windows                 = var.tumbling_window_in_seconds != 0
  has_on_failure              = var.on_failure != ""
  has_on_failure_queue        = split(":", "${var.on_failure}::")[2] == "sqs"
  has_on_failure_topic        = split(":", "${var.on_failure}::")[2] == "sns"
  has_on_failure_bucket       = split(":", "${var.on_failure}::")[2] == "s3"
  has_bucket_owner            = var.on_failure_bucket_owner != ""
  ignores_batch_item_failures = var.report_batch_item_failures != true
  has_on_failure_key          = var.on_failure_kms_key_arn != ""
  has_tick_2                  = var.runs_per_tick != 1
  has_tick_3                  = var.runs_per_tick == 3 || var.runs_per_tick == 4
  has_tick_4                  = var.runs_per_tick == 4
  runs_daily                  = var.no_run_alarm == 93600
  has_handler_setting         = var.handler_setting != ""
  has_own_handler             = var.handler_setting == "own"
  handler_is_function         = split(":", var.handler_setting)[0] == "lambda"
  handler_is_function_arn     = split(":", "${var.handler_setting}:")[1] == "arn"
  has_relay                   = var.relay_ms != "off"
  has_max_shards              = var.max_shards != 0
  starts_in_parts             = local.has_max_shards && local.has_tick_2
  has_reserved_concurrency    = var.reserved_concurrency != 0
  allows_one_run              = var.max_runs == 1 || var.reserved_concurrency == 1 || var.reserved_concurrency == 2 || var.reserved_concurrency == 3 || var.reserved_concurrency == 4 || var.reserved_concurrency == 5 || (local.has_standby && var.reserved_concurrency == 6)
  allows_two_runs             = var.max_runs == 2 || var.reserved_concurrency == 6 || (local.has_standby && var.reserved_concurrency == 7)
  allows_three_runs           = var.max_runs == 3 || var.reserved_concurrency == 7 || (local.has_standby && var.reserved_concurrency == 8)
  allows_four_runs            = var.reserved_concurrency == 8 || (local.has_standby && var.reserved_concurrency == 9)
  has_standby                 = var.standby != false
  has_idle_exit               = var.idle_exit_ms != ""
  hides_error_detail          = var.error_detail != "full"
  recovers_from_crashes       = var.crash_recovery == true
  is_lean                     = var.monitoring != "full"
  has_dashboard               = !local.is_lean
  has_tracing                 = var.tracing == "Active"
  has_otel_endpoint           = var.otel_endpoint != ""
  has_otel_headers            = var.otel_headers_secret != ""
  samples_traces              = var.otel_sample_ratio != 1
  has_otel_temporality        = var.otel_metrics_temporality != "cumulative"
  sends_xray_header           = var.otel_x_ray_header != false
  has_layer                   = var.layer_arn != ""
  has_alarm_topic             = var.alarm_topic_arn != ""
  has_trusted_principal       = var.trusted_principal_arn != ""
  has_permissions_boundary    = var.permissions_boundary_arn != ""
  has_managed_policies        = local.managed_policy_arns != ""
  has_vpc                     = local.subnet_ids != ""
  notifies_recovery           = local.has_alarm_topic && var.notify_on_recovery == true
  ticks_each_minute           = var.schedule == "rate(1 minute)"
  notifies_gauge_recovery     = local.notifies_recovery && local.ticks_each_minute
  graph                       = "\"region\": \"${local.region}\", \"period\": 60, \"yAxis\": { \"left\": { \"min\": 0 } }"
  space                       = local.has_namespace ? var.namespace : "-"
  streams                     = local.has_source_table ? "${local.has_source_arn ? split("/", "${var.source_table}/")[1] : var.source_table}@dynamodb" : join("\"], [\"...\", \"", split(",", local.stream_name))
  table                       = local.makes_lease_table ? aws_dynamodb_table.lease_table[0].name : var.existing_lease_table
  filter_alarm                = local.has_filter ? ", \"${aws_cloudwatch_metric_alarm.everything_filtered_alarm[0].arn}\"" : ""
}
