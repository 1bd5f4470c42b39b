# One cluster with three nodes in each of two regions. The nodes use private addresses, over VPC peering.

terraform {
  required_providers {
    aws = {
      source  = "registry.terraform.io/hashicorp/aws"
      version = "~> 6.46.0"
    }
  }
}

variable "package" {
  description = "Path or https URL of the rpm or deb from `make packages`."
  type        = string
}

variable "package_sha256" {
  description = "Checksum of the package. A URL needs it."
  type        = string
  default     = null
}

variable "deletion_protection" {
  description = "Apply false before `destroy`."
  type        = bool
  default     = true
}

provider "aws" {
  region = "us-east-2"
}

provider "aws" {
  alias  = "west"
  region = "us-west-2"
}

module "east_network" {
  source = "../../modules/network"

  name  = "shop"
  cidr  = "10.10.0.0/16"
  zones = ["us-east-2a", "us-east-2b", "us-east-2c"]
}

module "west_network" {
  source    = "../../modules/network"
  providers = { aws = aws.west }

  name  = "shop"
  cidr  = "10.20.0.0/16"
  zones = ["us-west-2a", "us-west-2b", "us-west-2c"]
}

resource "aws_vpc_peering_connection" "east" {
  vpc_id      = module.east_network.vpc_id
  peer_vpc_id = module.west_network.vpc_id
  peer_region = "us-west-2"
}

resource "aws_vpc_peering_connection_accepter" "west" {
  provider = aws.west

  vpc_peering_connection_id = aws_vpc_peering_connection.east.id
  auto_accept               = true
}

resource "aws_route" "to_west" {
  for_each = module.east_network.route_tables

  route_table_id            = each.value
  destination_cidr_block    = module.west_network.cidr
  vpc_peering_connection_id = aws_vpc_peering_connection_accepter.west.id
}

resource "aws_route" "to_east" {
  provider = aws.west
  for_each = module.west_network.route_tables

  route_table_id            = each.value
  destination_cidr_block    = module.east_network.cidr
  vpc_peering_connection_id = aws_vpc_peering_connection_accepter.west.id
}

# Taking peer_cidrs from the routes makes the nodes depend on them.
module "east" {
  source = "../.."

  cluster             = "shop"
  package             = var.package
  package_sha256      = var.package_sha256
  network             = module.east_network
  client_cidrs        = [module.east_network.cidr]
  peer_cidrs          = [for route in aws_route.to_west : route.destination_cidr_block]
  deletion_protection = var.deletion_protection
}

module "west" {
  source    = "../.."
  providers = { aws = aws.west }

  cluster             = "shop"
  join                = module.east.join
  package             = var.package
  package_sha256      = var.package_sha256
  network             = module.west_network
  client_cidrs        = [module.west_network.cidr]
  peer_cidrs          = [for route in aws_route.to_east : route.destination_cidr_block]
  deletion_protection = var.deletion_protection
}

output "bucket" {
  value = module.east.bucket
}

output "ca_url" {
  value = module.east.ca_url
}

output "password_secret" {
  value = module.east.password_secret
}

output "install_command" {
  value = module.east.install_command
}

output "roll_command" {
  value = "${module.east.roll_command} && ${module.west.roll_command}"
}

output "contact_names" {
  value = { east = module.east.contact_name, west = module.west.contact_name }
}
