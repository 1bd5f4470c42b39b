# The name through which applications find the nodes. The nodes write its record, because only they know who is a member.

locals {
  contact_zone = "${var.cluster}.${local.region}.helenus.internal"
  contact_name = "cql.${local.contact_zone}"
}

resource "aws_route53_zone" "contact" {
  name          = local.contact_zone
  comment       = "Contact points of the Helenus cluster ${var.cluster}"
  force_destroy = true
  tags          = local.tags

  vpc {
    vpc_id = var.network.vpc_id
  }

  # Keep the VPCs that aws_route53_zone_association has added.
  lifecycle {
    ignore_changes = [vpc]
  }
}
