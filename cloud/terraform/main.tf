# One datacenter of a Helenus cluster on EC2. docs/operations/ec2.md explains how to use it.

terraform {
  required_version = ">= 1.9"
  required_providers {
    aws = {
      source = "registry.terraform.io/hashicorp/aws"
      # Later releases manage a group's instance lifecycle policy, and could reset the one that groups.tf sets with the
      # AWS CLI. Move it into the group's resource when you raise this version.
      version = "~> 6.46.0"
    }
  }
}

data "aws_caller_identity" "current" {}
data "aws_partition" "current" {}
data "aws_region" "current" {}

data "aws_iam_session_context" "current" {
  arn = data.aws_caller_identity.current.arn
}

locals {
  account   = data.aws_caller_identity.current.account_id
  partition = data.aws_partition.current.partition
  region    = data.aws_region.current.region

  # The arguments of scripts/as-provider.
  provider_identity = "${data.aws_iam_session_context.current.issuer_arn} ${local.region} '${var.aws_profile}'"

  name = "helenus-${var.cluster}"
  # Nodes find each other by this tag, and their IAM policy is limited by it.
  cluster_tag = "helenus:cluster"
  tags        = merge(var.tags, { (local.cluster_tag) = var.cluster })

  # The first region owns the bucket, and one of its instances founds the cluster.
  first_region = var.join == null
}
