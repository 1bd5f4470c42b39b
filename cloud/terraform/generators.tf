# Optional load generators, with ctl installed. They have neither the cluster's tag nor the nodes' role, so they cannot
# join the cluster or read its backups.

locals {
  has_generators = var.load_generators.count > 0
  generator_tags = merge(var.tags, { Name = "${local.name}-load" })
  # `ctl size` reads the nodes' metrics through the admin port.
  generator_ports = local.has_generators ? { cql = local.cql_port, admin = local.admin_port } : {}
}

resource "aws_instance" "generator" {
  count = var.load_generators.count

  ami                         = data.aws_ami.node.id
  instance_type               = coalesce(var.load_generators.instance_type, var.instance_type)
  subnet_id                   = element(values(var.network.subnets), count.index)
  vpc_security_group_ids      = aws_security_group.generator[*].id
  associate_public_ip_address = false
  iam_instance_profile        = aws_iam_instance_profile.generator[0].name
  key_name                    = var.key_name
  tags                        = local.generator_tags

  user_data_replace_on_change = true
  user_data = "#cloud-config\n${yamlencode({
    write_files = [
      { path = "/etc/default/helenus-ec2", permissions = "0644", content = "bucket_region=${local.bucket_region}\n" },
      { path = "/usr/local/sbin/helenus-install", permissions = "0755", content = file("${path.module}/files/helenus-install") },
    ]
    runcmd = ["until ${local.install_command}; do sleep 15; done"]
  })}"

  metadata_options {
    http_tokens = "required"
  }

  root_block_device {
    encrypted   = true
    volume_size = var.root_volume_gib
  }

  # A newly published image must not interrupt a benchmark.
  lifecycle {
    ignore_changes = [ami]
  }
}

resource "aws_security_group" "generator" {
  count = local.has_generators ? 1 : 0

  name_prefix = "${local.name}-load-"
  description = "Load generators of the Helenus cluster ${var.cluster}"
  vpc_id      = var.network.vpc_id
  tags        = local.generator_tags

  ingress {
    protocol    = "tcp"
    from_port   = 22
    to_port     = 22
    self        = true
    cidr_blocks = var.operator_cidrs
  }

  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_vpc_security_group_ingress_rule" "from_generators" {
  for_each = local.generator_ports

  security_group_id            = aws_security_group.node.id
  description                  = "${each.key} load generators"
  ip_protocol                  = "tcp"
  from_port                    = each.value
  to_port                      = each.value
  referenced_security_group_id = aws_security_group.generator[0].id
  tags                         = local.tags
}

resource "aws_iam_role" "generator" {
  count = local.has_generators ? 1 : 0

  name               = "${local.name}-${local.region}-load"
  assume_role_policy = aws_iam_role.node.assume_role_policy
  tags               = local.generator_tags
}

resource "aws_iam_role_policy" "generator" {
  count = length(aws_iam_role.generator)

  name = "load"
  role = aws_iam_role.generator[0].name
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat(
      [{ Effect = "Allow", Action = ["s3:GetObject"], Resource = ["${local.bucket_arn}/packages/*", "${local.bucket_arn}/${local.ca_key}"] }],
      var.session_manager ? [{ Effect = "Allow", Action = local.session_manager_actions, Resource = ["*"] }] : [],
    )
  })
}

resource "aws_iam_instance_profile" "generator" {
  count = length(aws_iam_role.generator)

  name = aws_iam_role.generator[0].name
  role = aws_iam_role_policy.generator[0].role
  tags = local.generator_tags
}
