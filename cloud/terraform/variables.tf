variable "cluster" {
  description = "Name of the cluster. It must be unique in the AWS account, and cannot be changed later."
  type        = string

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,23}$", var.cluster))
    error_message = "The name must start with a letter, and have at most 24 lowercase letters, digits and hyphens."
  }
}

variable "package" {
  description = "Path or https URL of the rpm (for Amazon Linux) or deb (for Debian) that new instances install. For Graviton instances, build it with `make packages ARCH=arm64`."
  type        = string

  validation {
    # A URL becomes part of shell commands.
    condition     = can(regex("^https://[\\w./%+~:-]+\\.(rpm|deb)$", var.package)) || (can(regex("\\.(rpm|deb)$", var.package)) && try(fileexists(var.package), false))
    error_message = "The package must be an existing .rpm or .deb file, or its https URL without a query; build them with `make packages`."
  }
}

variable "package_sha256" {
  description = "SHA-256 checksum of the package. A URL needs it. With a file, it keeps another build from being used by mistake."
  type        = string
  default     = null

  validation {
    condition     = var.package_sha256 == null ? !startswith(var.package, "https://") : can(regex("^[0-9a-f]{64}$", var.package_sha256))
    error_message = "Set package_sha256 to the 64 hexadecimal digits that sha256sum prints for the package."
  }
}

variable "network" {
  description = "The VPC, and a subnet for each availability zone. The subnets must reach the AWS APIs on port 443."
  type = object({
    vpc_id  = string
    subnets = map(string)
  })

  validation {
    condition     = length(var.network.subnets) == 3
    error_message = "Give subnets in three zones, so that each zone holds one of three replicas."
  }
}

variable "join" {
  description = "For a further region of a cluster, the output `join` of the module in its first region."
  type = object({
    bucket = string
    region = string
  })
  default = null
}

variable "nodes_per_zone" {
  description = "Number of nodes in each zone. Lowering it decommissions nodes, one at a time."
  type        = number
  default     = 1

  validation {
    condition     = var.nodes_per_zone >= 1 && floor(var.nodes_per_zone) == var.nodes_per_zone
    error_message = "The number of nodes per zone must be a whole number, and at least 1."
  }
}

variable "instance_type" {
  description = "Instance type of new instances. It must be a Nitro type, unless instance_store is set."
  type        = string
  default     = "m7i.xlarge"
}

variable "image_id" {
  description = "AMI of new instances, with systemd and cloud-init. It must have the AWS CLI, curl and nft, or HTTPS repositories that offer them. The default is the latest Amazon Linux 2023 for an rpm, or Debian 12 for a deb."
  type        = string
  default     = null
}

variable "volume" {
  description = "The encrypted gp3 data volume of new nodes, unless instance_store is set. The key also encrypts the root volumes."
  type = object({
    size_gib       = optional(number, 200)
    iops           = optional(number, 3000)
    throughput_mib = optional(number, 250)
    kms_key_arn    = optional(string)
  })
  default = {}

  # The nodes create the volumes, so AWS would report these errors only after `apply`.
  validation {
    condition = alltrue([
      var.volume.size_gib >= 1,
      var.volume.iops >= 3000 && var.volume.iops <= max(3000, 500 * var.volume.size_gib),
      var.volume.throughput_mib >= 125 && var.volume.throughput_mib <= var.volume.iops / 4,
    ])
    error_message = "A gp3 volume has at least 1 GiB, 3,000 IOPS and 125 MiB/s, and at most 500 IOPS per GiB and 1 MiB/s per 4 IOPS."
  }

  validation {
    condition     = var.volume.size_gib <= 65536 && var.volume.iops <= 80000 && var.volume.throughput_mib <= 2000
    error_message = "A gp3 volume has at most 64 TiB, 80,000 IOPS and 2,000 MiB/s."
  }
}

variable "root_volume_gib" {
  description = "Size of the root volume of new instances. It must be at least that of the image."
  type        = number
  default     = 30
}

# The load generators may reach the nodes' CQL and admin ports and each other's sshd. Their image must have the AWS CLI,
# as the default ones do.
variable "load_generators" {
  description = "Instances for `ctl stress --clients`. Their type defaults to instance_type, and must have its architecture."
  type = object({
    count         = optional(number, 0)
    instance_type = optional(string)
  })
  default = {}

  validation {
    condition     = var.load_generators.count == 0 || var.key_name != null
    error_message = "Load generators are driven over ssh, so they need key_name."
  }
}

# The module runs bash and the AWS CLI for the groups' retention policy, for the roll, and to delete volumes. The CLI
# acts as the same user or role as the provider: it starts with the shell's credentials or with aws_profile, and assumes
# the provider's role if necessary. If that fails, apply stops before it creates a group. A role that needs an external
# ID or MFA needs a profile.
variable "aws_profile" {
  description = "The provider's `profile`, if it has one. The module runs the AWS CLI, and cannot read that argument."
  type        = string
  default     = ""
  nullable    = false
}

variable "instance_store" {
  description = "Format the local NVMe disks and keep the data there. They are erased when an instance stops."
  type        = bool
  default     = false
}

variable "settings" {
  description = "Settings of helenus.yaml for new instances. They are stored in the user data, so put no secrets here."
  type        = map(string)
  default     = {}

  validation {
    condition     = !anytrue([for name, value in var.settings : can(regex("password['\"]?\\s*:", "${name}: ${value}"))])
    error_message = "Settings must not contain passwords, because everyone who may describe an instance can read them."
  }
}

variable "client_cidrs" {
  description = "IPv4 ranges that may connect to the CQL port, 9042."
  type        = set(string)
  default     = []
}

variable "operator_cidrs" {
  description = "IPv4 ranges that may connect to the admin port, 7199, and to ssh if key_name is set."
  type        = set(string)
  default     = []
}

variable "peer_cidrs" {
  description = "IPv4 ranges of the cluster's nodes in other regions. They must be routed, for example by VPC peering."
  type        = set(string)
  default     = []
}

variable "key_name" {
  description = "EC2 key pair for ssh. Debian needs one, because its images have no Session Manager agent."
  type        = string
  default     = null
}

variable "session_manager" {
  description = "Let instances register with Systems Manager, which gives operators a shell without an open port."
  type        = bool
  default     = true
}

variable "backup_principals" {
  description = "ARNs of the IAM roles and users, besides the nodes, that the bucket policy does not deny access to backups/. They may contain *."
  type        = list(string)
  default     = []
  nullable    = false

  validation {
    condition     = alltrue([for arn in var.backup_principals : can(regex("^arn:[^:]+:iam::[^:]+:.+$", arn))])
    error_message = "Each of backup_principals must be an IAM ARN, such as arn:aws:iam::123456789012:role/restore."
  }
}

variable "undelete_days" {
  description = "Days for which the bucket keeps deleted and overwritten objects. Pruned backups are among them, so each day costs as much as a day of retention."
  type        = number
  default     = 7
  nullable    = false

  validation {
    condition     = var.undelete_days >= 1 && floor(var.undelete_days) == var.undelete_days
    error_message = "undelete_days must be a whole number, and at least 1."
  }
}

variable "deletion_protection" {
  description = "Refuse to delete a group. If false, `destroy` deletes all nodes, their data, and the backups."
  type        = bool
  default     = true
}

variable "tags" {
  description = "Additional tags for all resources."
  type        = map(string)
  default     = {}
}
