// Package ec2 tests the support for EC2 with real agents, Amazon's mock of the metadata service, and moto. Its tests
// run with HELENUS_WITH=cloud. internal/test/sim covers more cases, on a fake AWS.
package ec2
