# What a new instance is made of. A change here never affects a running instance.

data "aws_ec2_instance_type" "node" {
  instance_type = var.instance_type
}

data "aws_ec2_instance_type_offerings" "node" {
  location_type = "availability-zone"
  filter {
    name   = "instance-type"
    values = [var.instance_type]
  }
}

locals {
  zones_without_type = setsubtract(keys(var.network.subnets), data.aws_ec2_instance_type_offerings.node.locations)

  arm = contains(data.aws_ec2_instance_type.node.supported_architectures, "arm64")

  image_parameters = {
    rpm = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-${local.arm ? "arm64" : "x86_64"}"
    deb = "/aws/service/debian/release/12/latest/${local.arm ? "arm64" : "amd64"}"
  }

  agent_arguments = concat(
    [local.first_region ? "init" : "join", "--ec2", "--cluster", var.cluster],
    ["--bucket", local.bucket, "--bucket-region", local.bucket_region],
    var.instance_store ? ["--format-instance-store"] : ["--volume", jsonencode(merge(var.volume, { tags = var.tags }))],
    ["--set", "ec2_contact_name=${local.contact_name}", "--set", "ec2_hosted_zone=${aws_route53_zone.contact.zone_id}"],
    flatten([for name, value in var.settings : ["--set", "${name}=${value}"]]),
  )

  # The variables of the scripts in files/, in the syntax of bash.
  script_variables = <<-END
    region=${local.region}
    bucket_region=${local.bucket_region}
    package_url=${local.package_url}
    package_sha256=${local.package_sha256}
    ca_url=${local.ca_url}
    ready_url=s3://${local.bucket}/ready
    password_secret=${join("", aws_secretsmanager_secret.first_password[*].arn)}
    agent_arguments=(${join(" ", [for word in local.agent_arguments : "'${replace(word, "'", "'\\''")}'"])})
  END

  cloud_config = {
    write_files = concat(
      [{ path = "/etc/default/helenus-ec2", permissions = "0644", content = local.script_variables }],
      [
        for name in ["helenus-setup", "helenus-need", "helenus-install", "helenus-restrict-imds"] :
        { path = "/usr/local/sbin/${name}", permissions = "0755", content = file("${path.module}/files/${name}") }
      ],
      [
        for name in ["helenus-setup.service", "helenus-restrict-imds.service"] :
        { path = "/etc/systemd/system/${name}", permissions = "0644", content = file("${path.module}/files/${name}") }
      ],
      [{
        path        = "/etc/systemd/system/nftables.service.d/helenus.conf"
        permissions = "0644"
        content     = file("${path.module}/files/nftables.conf")
      }],
    )
    # By default cloud-init mounts the first instance-store disk, but the agent needs it unused.
    mounts = [["ephemeral0"]]
    # cloud-init runs a command only once, but a service can retry, and continues after a reboot.
    runcmd = [["systemctl", "enable", "--now", "--no-block", "helenus-setup.service"]]
  }
}

data "aws_ssm_parameter" "image" {
  count = var.image_id == null ? 1 : 0

  name = local.image_parameters[local.package_format]
}

data "aws_ami" "node" {
  include_deprecated = true
  filter {
    name   = "image-id"
    values = [coalesce(var.image_id, one(data.aws_ssm_parameter.image[*].insecure_value))]
  }
}

resource "aws_launch_template" "node" {
  name_prefix            = "${local.name}-"
  image_id               = data.aws_ami.node.id
  instance_type          = var.instance_type
  key_name               = var.key_name
  user_data              = base64encode("#cloud-config\n${yamlencode(local.cloud_config)}")
  update_default_version = true
  tags                   = local.tags

  iam_instance_profile {
    arn = aws_iam_instance_profile.node.arn
  }

  network_interfaces {
    associate_public_ip_address = false
    delete_on_termination       = true
    security_groups             = [aws_security_group.node.id]
  }

  # Only IMDSv2, and a hop limit that keeps containers out. files/helenus-restrict-imds keeps local users out.
  metadata_options {
    http_endpoint               = "enabled"
    http_protocol_ipv6          = "disabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  # The data volume is not listed, because the agent creates it, or attaches that of the predecessor.
  # With any other device name, this would add a second volume and leave the root volume unencrypted.
  block_device_mappings {
    device_name = data.aws_ami.node.root_device_name
    ebs {
      volume_type           = "gp3"
      volume_size           = var.root_volume_gib
      encrypted             = true
      kms_key_id            = var.volume.kms_key_arn
      delete_on_termination = true
    }
  }

  tag_specifications {
    resource_type = "volume"
    tags          = local.tags
  }

  lifecycle {
    precondition {
      condition     = length(local.zones_without_type) == 0
      error_message = "AWS does not offer ${var.instance_type} in ${join(", ", local.zones_without_type)}; choose another type or zone."
    }
    precondition {
      condition     = var.instance_store || data.aws_ec2_instance_type.node.hypervisor != "xen"
      error_message = "${var.instance_type} does not attach volumes as NVMe devices; choose a Nitro type such as m7i.xlarge."
    }
    precondition {
      condition     = !can(regex(local.arm ? "amd64|x86_64" : "arm64|aarch64", basename(var.package)))
      error_message = "${basename(var.package)} does not run on ${var.instance_type}; run `make packages ARCH=${local.arm ? "arm64" : "amd64"}`."
    }
    precondition {
      condition     = !var.instance_store || data.aws_ec2_instance_type.node.instance_storage_supported
      error_message = "${var.instance_type} has no instance store; choose a type such as i4i.xlarge, or unset instance_store."
    }
  }
}
