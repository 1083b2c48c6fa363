# The queues of test_terraform.py. The access key comes from the environment.

terraform {
  required_providers {
    aws = { source = "localhost/hashicorp/aws" }
  }
}

variable "endpoint" { type = string }
variable "changed" { default = false }

# docs/use/sqs.md shows this block.
provider "aws" {
  region                      = "us-east-1"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  endpoints { sqs = var.endpoint }
}

resource "aws_sqs_queue" "dead" {
  name = "jobs-dead"
}

resource "aws_sqs_queue" "jobs" {
  name                       = "jobs"
  visibility_timeout_seconds = var.changed ? 90 : 60
  message_retention_seconds  = var.changed ? 600 : 86400
  tags                       = var.changed ? { team = "billing" } : { team = "shop", stage = "test" }
  redrive_policy             = jsonencode({ deadLetterTargetArn = aws_sqs_queue.dead.arn, maxReceiveCount = var.changed ? 5 : 3 })
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Principal = "*", Action = "sqs:SendMessage", Resource = "*" }]
  })
}

resource "aws_sqs_queue" "fifo" {
  name                        = "jobs.fifo"
  fifo_queue                  = true
  content_based_deduplication = var.changed
}

resource "aws_sqs_queue_redrive_allow_policy" "dead" {
  queue_url            = aws_sqs_queue.dead.id
  redrive_allow_policy = jsonencode({ redrivePermission = "byQueue", sourceQueueArns = [aws_sqs_queue.jobs.arn] })
}
