output "bucket" {
  description = "The cluster's bucket. Nodes may read and write under backups/."
  value       = local.bucket
}

output "ca_url" {
  description = "Where the nodes publish the certificate of the cluster's CA, for clients."
  value       = local.ca_url
}

output "password_secret" {
  description = "The Secrets Manager secret with the first password of the role cassandra. Null in further regions."
  value       = one(aws_secretsmanager_secret.first_password[*].arn)
}

output "join" {
  description = "The value of the variable `join` for further regions."
  value       = { bucket = local.bucket, region = local.bucket_region }

  # Otherwise the nodes of a further region could be created although the first region has failed.
  depends_on = [aws_autoscaling_group.zone]
}

output "groups" {
  description = "Name of the Auto Scaling group in each zone."
  value       = { for zone, group in aws_autoscaling_group.zone : zone => group.name }
}

output "security_group_id" {
  description = "The nodes' security group, for further rules."
  value       = aws_security_group.node.id
}

output "role_name" {
  description = "The nodes' IAM role, for further policies."
  value       = aws_iam_role.node.name
}

output "install_command" {
  description = "The command that installs the current package on a running instance, for an upgrade."
  value       = local.install_command
}

output "roll_command" {
  description = "The shell command that replaces the instances with an outdated type, image or settings, one at a time."
  value = join(" ", concat(
    ["bash '${path.module}/scripts/roll'", local.provider_identity, local.bucket, local.bucket_region],
    values(local.group_names),
  ))
}

output "contact_name" {
  description = "The DNS name that applications in the VPC use as their contact point."
  value       = local.contact_name
}

output "hosted_zone_id" {
  description = "The private zone of contact_name, to associate further VPCs with."
  value       = aws_route53_zone.contact.zone_id
}

output "load_generators" {
  description = "The instance IDs of the load generators, and their addresses as the value of `ctl stress --clients`."
  value       = { ids = aws_instance.generator[*].id, clients = join(",", aws_instance.generator[*].private_ip) }
}
