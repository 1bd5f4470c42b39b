locals {
  # The bucket policy recognizes the roles of all regions by this path.
  role_path = "/helenus/${var.cluster}/"
  ec2_arn   = "arn:${local.partition}:ec2:${local.region}:${local.account}"

  # Amazon's managed policy for Systems Manager would also let a node read every parameter in the account.
  session_manager_actions = [
    "ssm:UpdateInstanceInformation",
    "ssmmessages:CreateControlChannel",
    "ssmmessages:CreateDataChannel",
    "ssmmessages:OpenControlChannel",
    "ssmmessages:OpenDataChannel",
  ]
}

resource "aws_iam_role" "node" {
  name = "${local.name}-${local.region}"
  path = local.role_path
  tags = local.tags
  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { Service = "ec2.amazonaws.com" }
      Action    = "sts:AssumeRole"
    }]
  })
}

resource "aws_iam_instance_profile" "node" {
  name = aws_iam_role.node.name
  path = local.role_path
  role = aws_iam_role.node.name
  tags = local.tags
}

# A node cannot launch, terminate or tag instances, resize a group, detach, retag or delete a volume, or replace the package.
data "aws_iam_policy_document" "node" {
  statement {
    # AWS does not allow these actions to be limited to resources.
    sid       = "FindNodes"
    actions   = ["ec2:DescribeInstances", "ec2:DescribeVolumes", "autoscaling:DescribeAutoScalingGroups"]
    resources = ["*"]
  }

  statement {
    sid     = "AnswerTerminationHook"
    actions = ["autoscaling:CompleteLifecycleAction", "autoscaling:RecordLifecycleActionHeartbeat"]
    resources = [
      for name in values(local.group_names) :
      "arn:${local.partition}:autoscaling:${local.region}:${local.account}:autoScalingGroup:*:autoScalingGroupName/${name}"
    ]
  }

  statement {
    # The leader completes the hooks of dead nodes, which may be in another region. Zone names begin with two letters.
    sid       = "CompleteHooksInAllRegions"
    actions   = ["autoscaling:CompleteLifecycleAction"]
    resources = ["arn:${local.partition}:autoscaling:*:${local.account}:autoScalingGroup:*:autoScalingGroupName/${local.name}-??-*"]
    condition {
      test     = "StringEquals"
      variable = "aws:ResourceTag/${local.cluster_tag}"
      values   = [var.cluster]
    }
  }

  statement {
    # No snapshot is among the resources, so the volume can only be blank.
    sid       = "CreateVolume"
    actions   = ["ec2:CreateVolume"]
    resources = ["${local.ec2_arn}:volume/*"]
    condition {
      test     = "StringEquals"
      variable = "aws:RequestTag/${local.cluster_tag}"
      values   = [var.cluster]
    }
  }

  statement {
    sid       = "TagNewVolume"
    actions   = ["ec2:CreateTags"]
    resources = ["${local.ec2_arn}:volume/*"]
    condition {
      test     = "StringEquals"
      variable = "ec2:CreateAction"
      values   = ["CreateVolume"]
    }
  }

  statement {
    sid       = "AttachVolume"
    actions   = ["ec2:AttachVolume"]
    resources = ["${local.ec2_arn}:volume/*", "${local.ec2_arn}:instance/*"]
    condition {
      test     = "StringEquals"
      variable = "aws:ResourceTag/${local.cluster_tag}"
      values   = [var.cluster]
    }
  }

  dynamic "statement" {
    for_each = var.volume.kms_key_arn[*]
    content {
      sid       = "EncryptVolume"
      actions   = ["kms:CreateGrant", "kms:Decrypt", "kms:DescribeKey", "kms:GenerateDataKeyWithoutPlaintext", "kms:ReEncrypt*"]
      resources = [statement.value]
      condition {
        test     = "StringEquals"
        variable = "kms:ViaService"
        values   = ["ec2.${local.region}.amazonaws.com"]
      }
    }
  }

  statement {
    sid       = "PublishContactPoints"
    actions   = ["route53:ChangeResourceRecordSets"]
    resources = [aws_route53_zone.contact.arn]
  }

  statement {
    sid       = "ReportReady"
    actions   = ["s3:PutObject"]
    resources = ["${local.bucket_arn}/ready/*"]
  }

  statement {
    # Without this action, S3 reports a missing object as "access denied".
    sid       = "ListBucket"
    actions   = ["s3:ListBucket"]
    resources = [local.bucket_arn]
  }

  statement {
    sid       = "FoundAndJoin"
    actions   = ["s3:GetObject", "s3:PutObject"]
    resources = ["${local.bucket_arn}/${local.cluster_key}"]
  }

  statement {
    sid       = "InstallPackage"
    actions   = ["s3:GetObject"]
    resources = ["${local.bucket_arn}/packages/*"]
  }

  statement {
    sid       = "PublishCA"
    actions   = ["s3:PutObject"]
    resources = ["${local.bucket_arn}/${local.ca_key}"]
  }

  statement {
    # Nodes prune their backups. The bucket has versioning, and they may not delete versions, so that can be undone.
    sid       = "BackUpAndRestore"
    actions   = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
    resources = ["${local.bucket_arn}/backups/*"]
  }

  dynamic "statement" {
    for_each = aws_secretsmanager_secret.first_password
    content {
      sid       = "PublishFirstPassword"
      actions   = ["secretsmanager:PutSecretValue"]
      resources = [statement.value.arn]
    }
  }

  dynamic "statement" {
    for_each = var.session_manager ? [true] : []
    content {
      sid       = "SessionManager"
      actions   = local.session_manager_actions
      resources = ["*"]
    }
  }
}

resource "aws_iam_role_policy" "node" {
  name   = "node"
  role   = aws_iam_role.node.name
  policy = data.aws_iam_policy_document.node.json
}
