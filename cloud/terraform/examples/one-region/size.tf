# The size of the cluster. `ctl size -o tfvars > size.auto.tfvars` sets these; see docs/operations/sizing.md.

variable "instance_type" {
  type    = string
  default = "m7i.xlarge"
}

variable "nodes_per_zone" {
  type    = number
  default = 1
}

variable "instance_store" {
  type    = bool
  default = false
}

variable "volume" {
  type    = any
  default = {}
}
