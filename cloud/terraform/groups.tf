# Each zone is a rack and has its own group, so the successor of an instance always starts in the same rack.
#
# Auto Scaling assumes that instances hold no state. These groups may launch instances freely, but terminate one only
# after its node has left the ring and has completed the lifecycle hook.

locals {
  group_names = { for zone in keys(var.network.subnets) : zone => "${local.name}-${zone}" }

  # AWS refuses the forced deletion of a group that retains instances.
  abandoned_hook = var.deletion_protection ? "retain" : "terminate"
}

resource "aws_autoscaling_group" "zone" {
  for_each = var.network.subnets

  name                = local.group_names[each.key]
  vpc_zone_identifier = [each.value]
  min_size            = var.nodes_per_zone
  max_size            = var.nodes_per_zone
  desired_capacity    = var.nodes_per_zone
  force_delete        = !var.deletion_protection

  launch_template {
    id      = aws_launch_template.node.id
    version = aws_launch_template.node.latest_version
  }

  # A node that is busy or restarting would fail a load balancer's health check. The EC2 health check must stay,
  # because it is how the group notices a terminated instance.
  health_check_type = "EC2"

  # Each of these would choose instances to terminate without regard to the data on them.
  suspended_processes   = ["AZRebalance", "InstanceRefresh", "AlarmNotification", "ScheduledActions"]
  capacity_rebalance    = false
  max_instance_lifetime = 0

  # A decommission takes hours, so do not wait for the group to reach its size.
  wait_for_capacity_timeout = "0"

  dynamic "tag" {
    for_each = merge(local.tags, { Name = local.group_names[each.key] })
    content {
      key                 = tag.key
      value               = tag.value
      propagate_at_launch = true
    }
  }

  # Instances need these from their first boot until they are gone.
  depends_on = [
    aws_iam_role_policy.node,
    aws_s3_bucket_policy.cluster,
    aws_s3_bucket_server_side_encryption_configuration.cluster,
    aws_vpc_security_group_egress_rule.node,
    aws_vpc_security_group_ingress_rule.node,
    terraform_data.volumes,
  ]
}

# By default an instance is terminated when its hook times out. That would destroy a node that is only stopped or
# unreachable, or that refuses to leave because too few replicas would remain. The provider has no argument for the
# policy that retains such instances, so the AWS CLI sets it.
resource "terraform_data" "retain_instances" {
  for_each = aws_autoscaling_group.zone

  input            = each.value.name
  triggers_replace = [each.value.arn, local.abandoned_hook]

  provisioner "local-exec" {
    command = join(" ", [
      "bash '${path.module}/scripts/as-provider' ${local.provider_identity}",
      "aws autoscaling update-auto-scaling-group --auto-scaling-group-name ${self.input}",
      "--instance-lifecycle-policy RetentionTriggers={TerminateHookAbandon=${local.abandoned_hook}}",
    ])
  }
}

resource "aws_autoscaling_lifecycle_hook" "terminate" {
  for_each = terraform_data.retain_instances

  name                   = "helenus-terminate"
  autoscaling_group_name = each.value.input
  lifecycle_transition   = "autoscaling:EC2_INSTANCE_TERMINATING"
  default_result         = "ABANDON"
  # A hook can be extended to 100 times this timeout, but to 48 hours at most.
  heartbeat_timeout = 1800
}

# The nodes create their data volumes, so the provider does not know them. The groups depend on this resource, so it is
# destroyed after them.
resource "terraform_data" "volumes" {
  input            = { protected = var.deletion_protection, cluster = var.cluster, identity = local.provider_identity }
  triggers_replace = var.cluster

  # Create no group if the AWS CLI could not go on to protect its instances.
  provisioner "local-exec" {
    command = "bash '${path.module}/scripts/as-provider' ${self.input.identity} true"
  }

  provisioner "local-exec" {
    when = destroy
    command = self.input.protected ? "echo Keeping the data volumes." : join(" ", [
      "bash '${path.module}/scripts/as-provider' ${self.input.identity}",
      "bash '${path.module}/scripts/delete-volumes' ${self.input.cluster}",
    ])
  }
}

# The lifecycle argument prevent_destroy cannot depend on a variable. This resource does its job: it depends on all
# others, so it is destroyed first, and nothing else is if that fails.
resource "terraform_data" "deletion_protection" {
  for_each = aws_autoscaling_lifecycle_hook.terminate

  input            = { enabled = var.deletion_protection, group = local.group_names[each.key] }
  triggers_replace = local.group_names[each.key]

  provisioner "local-exec" {
    when    = destroy
    command = self.input.enabled ? "echo Refusing to delete ${self.input.group} and its data. Apply deletion_protection = false first. && exit 1" : "exit 0"
  }

  depends_on = [aws_s3_bucket_lifecycle_configuration.cluster]
}
