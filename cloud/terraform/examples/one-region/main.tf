# A cluster of three nodes in a new VPC. docs/operations/ec2.md goes through it.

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

module "network" {
  source = "../../modules/network"

  name  = "shop"
  cidr  = "10.10.0.0/16"
  zones = ["us-east-2a", "us-east-2b", "us-east-2c"]
}

module "helenus" {
  source = "../.."

  cluster             = "shop"
  package             = var.package
  package_sha256      = var.package_sha256
  network             = module.network
  instance_type       = var.instance_type
  nodes_per_zone      = var.nodes_per_zone
  instance_store      = var.instance_store
  volume              = var.volume
  client_cidrs        = [module.network.cidr]
  deletion_protection = var.deletion_protection
}

output "bucket" {
  value = module.helenus.bucket
}

output "ca_url" {
  value = module.helenus.ca_url
}

output "password_secret" {
  value = module.helenus.password_secret
}

output "install_command" {
  value = module.helenus.install_command
}

output "roll_command" {
  value = module.helenus.roll_command
}

output "contact_name" {
  value = module.helenus.contact_name
}

output "load_generators" {
  value = module.helenus.load_generators
}
