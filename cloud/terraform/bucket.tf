# The bucket holds what must outlive the instances:
#
#   helenus/NAME/   which instance founded the cluster, and the secret with which the others join
#   packages/       the package that new instances install, unless they download it from a URL
#   ca.pem          the certificate that clients trust
#   ready/          an empty object for each instance whose node has started, for scripts/roll
#   backups/        the backups, after `ctl backup enable s3://BUCKET/backups`

locals {
  bucket        = local.first_region ? aws_s3_bucket.cluster[0].bucket : var.join.bucket
  bucket_region = local.first_region ? local.region : var.join.region
  bucket_arn    = "arn:${local.partition}:s3:::${local.bucket}"

  cluster_key = "helenus/${var.cluster}/cluster.json"
  ca_key      = "ca.pem"
  ca_url      = "s3://${local.bucket}/${local.ca_key}"

  node_roles = "arn:${local.partition}:iam::${local.account}:role${local.role_path}*"

  package_format = endswith(var.package, ".rpm") ? "rpm" : "deb"
  package_is_url = startswith(var.package, "https://")
  package_sha256 = local.package_is_url ? var.package_sha256 : filesha256(var.package)
  package_url    = local.package_is_url ? var.package : "s3://${local.bucket}/${one(aws_s3_object.package[*].key)}"

  install_command = "/usr/local/sbin/helenus-install ${local.package_url} ${local.package_sha256}"
}

resource "aws_s3_bucket" "cluster" {
  count = local.first_region ? 1 : 0

  bucket_prefix = "${local.name}-"
  force_destroy = !var.deletion_protection
  tags          = local.tags
}

resource "aws_s3_bucket_public_access_block" "cluster" {
  count = length(aws_s3_bucket.cluster)

  bucket                  = local.bucket
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_server_side_encryption_configuration" "cluster" {
  count = length(aws_s3_bucket.cluster)

  bucket = local.bucket
  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm = "AES256"
    }
  }
}

# A node may overwrite or delete a backup, but it cannot delete the previous version.
resource "aws_s3_bucket_versioning" "cluster" {
  count = length(aws_s3_bucket.cluster)

  bucket = local.bucket
  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "cluster" {
  count = length(aws_s3_bucket.cluster)

  bucket = aws_s3_bucket_versioning.cluster[0].bucket
  rule {
    id     = "expire-old-versions"
    status = "Enabled"
    filter {}
    # Each pruned object leaves a delete marker, and many of them slow down listings.
    expiration {
      expired_object_delete_marker = true
    }
    noncurrent_version_expiration {
      noncurrent_days = var.undelete_days
    }
    abort_incomplete_multipart_upload {
      days_after_initiation = 7
    }
  }
}

resource "aws_s3_bucket_policy" "cluster" {
  count = length(aws_s3_bucket.cluster)

  bucket = aws_s3_bucket_public_access_block.cluster[0].bucket
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      {
        Sid       = "RequireTLS"
        Effect    = "Deny"
        Principal = "*"
        Action    = "s3:*"
        Resource  = [local.bucket_arn, "${local.bucket_arn}/*"]
        Condition = { Bool = { "aws:SecureTransport" = "false" } }
      },
      {
        # Without this statement, everyone in the account who may read or write S3 could get the join secret, or
        # point new instances at another cluster.
        Sid       = "JoinSecretOnlyForNodes"
        Effect    = "Deny"
        Principal = "*"
        Action    = ["s3:GetObject", "s3:GetObjectVersion", "s3:PutObject", "s3:DeleteObjectVersion"]
        Resource  = "${local.bucket_arn}/${local.cluster_key}"
        Condition = { ArnNotLike = { "aws:PrincipalArn" = local.node_roles } }
      },
      {
        # Whoever can replace the CA's certificate can pose as a node to the clients that download it. Deleting the
        # newest version would replace it too, with a CA that was rotated out.
        Sid       = "OnlyNodesPublishCA"
        Effect    = "Deny"
        Principal = "*"
        Action    = ["s3:PutObject", "s3:DeleteObjectVersion"]
        Resource  = "${local.bucket_arn}/${local.ca_key}"
        Condition = { ArnNotLike = { "aws:PrincipalArn" = local.node_roles } }
      },
      {
        # Backups have all rows and password hashes. `destroy` removes this policy before it empties the bucket.
        Sid       = "BackupsOnlyForNodesAndOperators"
        Effect    = "Deny"
        Principal = "*"
        Action    = ["s3:GetObject", "s3:GetObjectVersion", "s3:PutObject", "s3:DeleteObject", "s3:DeleteObjectVersion"]
        Resource  = "${local.bucket_arn}/backups/*"
        Condition = { ArnNotLike = { "aws:PrincipalArn" = concat([local.node_roles], var.backup_principals) } }
      },
    ]
  })
}

# The key contains the checksum, so an instance never gets a package other than the one that its user data names.
resource "aws_s3_object" "package" {
  count = local.package_is_url ? 0 : 1

  region = local.bucket_region
  bucket = local.bucket
  key    = "packages/${local.region}/${local.package_sha256}.${local.package_format}"
  source = var.package

  # The launch template must switch to the new package before the old one is deleted.
  lifecycle {
    create_before_destroy = true
    precondition {
      condition     = coalesce(var.package_sha256, local.package_sha256) == local.package_sha256
      error_message = "${var.package} has the checksum ${local.package_sha256}; get the right file, or change package_sha256."
    }
  }
}

# The founder stores the value, so the password never appears in the Terraform state.
resource "aws_secretsmanager_secret" "first_password" {
  count = local.first_region ? 1 : 0

  name_prefix = "${local.name}-first-password-"
  description = "First password of the superuser cassandra in the Helenus cluster ${var.cluster}"
  tags        = local.tags
}
