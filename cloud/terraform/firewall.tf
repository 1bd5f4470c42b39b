locals {
  cql_port       = 9042
  admin_port     = 7199
  internode_port = 7000

  # Rules without a CIDR apply to the group's own members.
  between_nodes = merge(
    {
      for protocol in ["tcp", "udp"] :
      "internode ${protocol}" => { protocol = protocol, port = local.internode_port, cidr = null }
    },
    {
      for pair in setproduct(["tcp", "udp"], var.peer_cidrs) :
      "internode ${pair[0]} ${pair[1]}" => { protocol = pair[0], port = local.internode_port, cidr = pair[1] }
    },
    # Drivers connect to every node, also when they run on one, as ctl cql and ctl stress do.
    { "cql" = { protocol = "tcp", port = local.cql_port, cidr = null } },
  )

  ingress = merge(
    local.between_nodes,
    { for cidr in var.client_cidrs : "cql ${cidr}" => { protocol = "tcp", port = local.cql_port, cidr = cidr } },
    { for cidr in var.operator_cidrs : "admin ${cidr}" => { protocol = "tcp", port = local.admin_port, cidr = cidr } },
    {
      for cidr in var.operator_cidrs :
      "ssh ${cidr}" => { protocol = "tcp", port = 22, cidr = cidr } if var.key_name != null
    },
  )

  # HTTPS is for the AWS APIs and the distribution's repositories. Security groups do not filter Amazon's DNS, time
  # and metadata services.
  egress = merge(local.between_nodes, { "https" = { protocol = "tcp", port = 443, cidr = "0.0.0.0/0" } })
}

resource "aws_security_group" "node" {
  name_prefix = "${local.name}-"
  description = "Nodes of the Helenus cluster ${var.cluster}"
  vpc_id      = var.network.vpc_id
  tags        = local.tags
}

resource "aws_vpc_security_group_ingress_rule" "node" {
  for_each = local.ingress

  security_group_id            = aws_security_group.node.id
  description                  = each.key
  ip_protocol                  = each.value.protocol
  from_port                    = each.value.port
  to_port                      = each.value.port
  cidr_ipv4                    = each.value.cidr
  referenced_security_group_id = each.value.cidr == null ? aws_security_group.node.id : null
  tags                         = local.tags
}

resource "aws_vpc_security_group_egress_rule" "node" {
  for_each = local.egress

  security_group_id            = aws_security_group.node.id
  description                  = each.key
  ip_protocol                  = each.value.protocol
  from_port                    = each.value.port
  to_port                      = each.value.port
  cidr_ipv4                    = each.value.cidr
  referenced_security_group_id = each.value.cidr == null ? aws_security_group.node.id : null
  tags                         = local.tags
}
