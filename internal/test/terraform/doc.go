// Package terraform tests the module in cloud/terraform. OpenTofu applies its examples to moto, an emulator of the AWS
// APIs, and the resulting user data boots hosts with a real systemd and cloud-init.
//
// The tests run with HELENUS_WITH=cloud; booting hosts also needs systemd in that list.
package terraform
