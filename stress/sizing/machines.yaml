# The machines that ctl size chooses from. Copy this file, edit it, and pass it with --machines.
# Only source and machines are required. Without all prices, clusters are ranked by cores and disk.
#
# The figures come from these copies of AWS's data, not from AWS itself:
# [1] Instance prices: github.com/aws/karpenter-provider-aws, commit 1d927085d, zz_generated.pricing_aws.go, which was
#     generated from the AWS price list on 2026-07-20.
# [2] Instance specifications: the responses of DescribeInstanceTypes in moto 5.2.7 (PyPI), read on 2026-12-28.
# [3] github.com/Netflix-Skunkworks/service-capacity-modeling, commit dc693073 of 2026-08-21, hardware/profiles.
# [4] AWS's price list (SKU SQUFRQX4K92S4SBB) and the EBS user guide, from undated quotations read on 2026-12-28.
# [5] gp3's limits since September 2025: the EBS user guide, from several quotations read on 2026-12-31, and
#     github.com/kubernetes-sigs/aws-ebs-csi-driver/pull/2678 for the IOPS.
# [6] ScyllaDB's measurements of local disks: github.com/scylladb/scylla-machine-image, commit f25b2c5 of 2026-06-10,
#     common/aws_io_params.yaml. Its figures for i3en and i4i are for one disk, and are multiplied by their number.
source: EC2 on demand in us-east-1, with prices of July and August 2026; ctl size --print-machines lists the sources.
currency: USD
cross_zone_per_gib: 0.02      # [3] for both ends together
cross_region_per_gib: 0.02
backup_per_gib_month: 0.021   # [3] S3 Standard, in its cheapest tier

node_overhead:                # assumptions, for every node
  vcpus: 0.2                  # the operating system, and agents for logs and metrics
  memory_gib: 0.5
  per_month: 30               # its root volume, and monitoring and maintaining it

volume:                       # for machines without disk_gib
  name: gp3
  max_gib: 65536              # [5]
  max_iops: 80000             # [5]
  max_mibps: 2000             # [5]
  max_iops_per_gib: 500       # [4]
  max_mibps_per_iops: 0.25    # [4]
  included_iops: 3000         # [3]
  included_mibps: 125         # [4]
  per_gib_month: 0.08         # [3]
  per_iops_month: 0.005       # [3]
  per_mibps_month: 0.04       # [4]

# speed         Optional: a vCPU relative to a measured core. 0.65 is an assumption for one of two hyperthreads.
# network_gbps  The baseline, not the burst [2].
# disk_gib      Optional: the local disks [2].
# iops, mibps   Without disk_gib, the machine's baseline for volumes [2]. With it, the random reads and the
#               sequential read throughput of the local disks [6]. They write at 50% to 80% of that throughput.
# per_hour      Optional [1].
machines:
  - {name: c8g.large, arch: arm64, vcpus: 2, memory_gib: 4, network_gbps: 0.937, iops: 3600, mibps: 75, per_hour: 0.07976}
  - {name: c8g.xlarge, arch: arm64, vcpus: 4, memory_gib: 8, network_gbps: 1.875, iops: 6000, mibps: 149, per_hour: 0.15952}
  - {name: c8g.2xlarge, arch: arm64, vcpus: 8, memory_gib: 16, network_gbps: 3.75, iops: 12000, mibps: 298, per_hour: 0.31904}
  - {name: c8g.4xlarge, arch: arm64, vcpus: 16, memory_gib: 32, network_gbps: 7.5, iops: 20000, mibps: 596, per_hour: 0.63808}
  - {name: c8g.8xlarge, arch: arm64, vcpus: 32, memory_gib: 64, network_gbps: 15, iops: 40000, mibps: 1192, per_hour: 1.27616}
  - {name: m8g.large, arch: arm64, vcpus: 2, memory_gib: 8, network_gbps: 0.937, iops: 3600, mibps: 75, per_hour: 0.08976}
  - {name: m8g.xlarge, arch: arm64, vcpus: 4, memory_gib: 16, network_gbps: 1.875, iops: 6000, mibps: 149, per_hour: 0.17952}
  - {name: m8g.2xlarge, arch: arm64, vcpus: 8, memory_gib: 32, network_gbps: 3.75, iops: 12000, mibps: 298, per_hour: 0.35904}
  - {name: m8g.4xlarge, arch: arm64, vcpus: 16, memory_gib: 64, network_gbps: 7.5, iops: 20000, mibps: 596, per_hour: 0.71808}
  - {name: m8g.8xlarge, arch: arm64, vcpus: 32, memory_gib: 128, network_gbps: 15, iops: 40000, mibps: 1192, per_hour: 1.43616}
  - {name: r8g.large, arch: arm64, vcpus: 2, memory_gib: 16, network_gbps: 0.937, iops: 3600, mibps: 75, per_hour: 0.11782}
  - {name: r8g.xlarge, arch: arm64, vcpus: 4, memory_gib: 32, network_gbps: 1.875, iops: 6000, mibps: 149, per_hour: 0.23564}
  - {name: r8g.2xlarge, arch: arm64, vcpus: 8, memory_gib: 64, network_gbps: 3.75, iops: 12000, mibps: 298, per_hour: 0.47128}
  - {name: r8g.4xlarge, arch: arm64, vcpus: 16, memory_gib: 128, network_gbps: 7.5, iops: 20000, mibps: 596, per_hour: 0.94256}
  - {name: r8g.8xlarge, arch: arm64, vcpus: 32, memory_gib: 256, network_gbps: 15, iops: 40000, mibps: 1192, per_hour: 1.88512}
  - {name: c7i.large, arch: x86_64, vcpus: 2, speed: 0.65, memory_gib: 4, network_gbps: 0.781, iops: 3600, mibps: 77, per_hour: 0.08925}
  - {name: c7i.xlarge, arch: x86_64, vcpus: 4, speed: 0.65, memory_gib: 8, network_gbps: 1.562, iops: 6000, mibps: 149, per_hour: 0.1785}
  - {name: c7i.2xlarge, arch: x86_64, vcpus: 8, speed: 0.65, memory_gib: 16, network_gbps: 3.125, iops: 12000, mibps: 298, per_hour: 0.357}
  - {name: c7i.4xlarge, arch: x86_64, vcpus: 16, speed: 0.65, memory_gib: 32, network_gbps: 6.25, iops: 20000, mibps: 596, per_hour: 0.714}
  - {name: c7i.8xlarge, arch: x86_64, vcpus: 32, speed: 0.65, memory_gib: 64, network_gbps: 12.5, iops: 40000, mibps: 1192, per_hour: 1.428}
  - {name: m7i.large, arch: x86_64, vcpus: 2, speed: 0.65, memory_gib: 8, network_gbps: 0.781, iops: 3600, mibps: 77, per_hour: 0.1008}
  - {name: m7i.xlarge, arch: x86_64, vcpus: 4, speed: 0.65, memory_gib: 16, network_gbps: 1.562, iops: 6000, mibps: 149, per_hour: 0.2016}
  - {name: m7i.2xlarge, arch: x86_64, vcpus: 8, speed: 0.65, memory_gib: 32, network_gbps: 3.125, iops: 12000, mibps: 298, per_hour: 0.4032}
  - {name: m7i.4xlarge, arch: x86_64, vcpus: 16, speed: 0.65, memory_gib: 64, network_gbps: 6.25, iops: 20000, mibps: 596, per_hour: 0.8064}
  - {name: m7i.8xlarge, arch: x86_64, vcpus: 32, speed: 0.65, memory_gib: 128, network_gbps: 12.5, iops: 40000, mibps: 1192, per_hour: 1.6128}
  - {name: r7i.large, arch: x86_64, vcpus: 2, speed: 0.65, memory_gib: 16, network_gbps: 0.781, iops: 3600, mibps: 77, per_hour: 0.1323}
  - {name: r7i.xlarge, arch: x86_64, vcpus: 4, speed: 0.65, memory_gib: 32, network_gbps: 1.562, iops: 6000, mibps: 149, per_hour: 0.2646}
  - {name: r7i.2xlarge, arch: x86_64, vcpus: 8, speed: 0.65, memory_gib: 64, network_gbps: 3.125, iops: 12000, mibps: 298, per_hour: 0.5292}
  - {name: r7i.4xlarge, arch: x86_64, vcpus: 16, speed: 0.65, memory_gib: 128, network_gbps: 6.25, iops: 20000, mibps: 596, per_hour: 1.0584}
  - {name: r7i.8xlarge, arch: x86_64, vcpus: 32, speed: 0.65, memory_gib: 256, network_gbps: 12.5, iops: 40000, mibps: 1192, per_hour: 2.1168}
  - {name: c8a.large, arch: x86_64, vcpus: 2, memory_gib: 4, network_gbps: 0.937, iops: 3600, mibps: 77, per_hour: 0.10777}
  - {name: c8a.xlarge, arch: x86_64, vcpus: 4, memory_gib: 8, network_gbps: 1.875, iops: 6000, mibps: 149, per_hour: 0.21554}
  - {name: c8a.2xlarge, arch: x86_64, vcpus: 8, memory_gib: 16, network_gbps: 3.75, iops: 12000, mibps: 298, per_hour: 0.43108}
  - {name: c8a.4xlarge, arch: x86_64, vcpus: 16, memory_gib: 32, network_gbps: 7.5, iops: 20000, mibps: 596, per_hour: 0.86216}
  - {name: c8a.8xlarge, arch: x86_64, vcpus: 32, memory_gib: 64, network_gbps: 15, iops: 40000, mibps: 1192, per_hour: 1.72432}
  - {name: m8a.large, arch: x86_64, vcpus: 2, memory_gib: 8, network_gbps: 0.937, iops: 3600, mibps: 77, per_hour: 0.12172}
  - {name: m8a.xlarge, arch: x86_64, vcpus: 4, memory_gib: 16, network_gbps: 1.875, iops: 6000, mibps: 149, per_hour: 0.24344}
  - {name: m8a.2xlarge, arch: x86_64, vcpus: 8, memory_gib: 32, network_gbps: 3.75, iops: 12000, mibps: 298, per_hour: 0.48688}
  - {name: m8a.4xlarge, arch: x86_64, vcpus: 16, memory_gib: 64, network_gbps: 7.5, iops: 20000, mibps: 596, per_hour: 0.97376}
  - {name: m8a.8xlarge, arch: x86_64, vcpus: 32, memory_gib: 128, network_gbps: 15, iops: 40000, mibps: 1192, per_hour: 1.94752}
  - {name: r8a.large, arch: x86_64, vcpus: 2, memory_gib: 16, network_gbps: 0.937, iops: 3600, mibps: 77, per_hour: 0.15976}
  - {name: r8a.xlarge, arch: x86_64, vcpus: 4, memory_gib: 32, network_gbps: 1.875, iops: 6000, mibps: 149, per_hour: 0.31952}
  - {name: r8a.2xlarge, arch: x86_64, vcpus: 8, memory_gib: 64, network_gbps: 3.75, iops: 12000, mibps: 298, per_hour: 0.63904}
  - {name: r8a.4xlarge, arch: x86_64, vcpus: 16, memory_gib: 128, network_gbps: 7.5, iops: 20000, mibps: 596, per_hour: 1.27808}
  - {name: r8a.8xlarge, arch: x86_64, vcpus: 32, memory_gib: 256, network_gbps: 15, iops: 40000, mibps: 1192, per_hour: 2.55616}
  - {name: i4i.large, arch: x86_64, vcpus: 2, speed: 0.65, memory_gib: 16, network_gbps: 0.781, disk_gib: 435, iops: 54987, mibps: 360, per_hour: 0.172}
  - {name: i4i.xlarge, arch: x86_64, vcpus: 4, speed: 0.65, memory_gib: 32, network_gbps: 1.875, disk_gib: 872, iops: 109954, mibps: 728, per_hour: 0.343}
  - {name: i4i.2xlarge, arch: x86_64, vcpus: 8, speed: 0.65, memory_gib: 64, network_gbps: 4.687, disk_gib: 1746, iops: 218786, mibps: 1471, per_hour: 0.686}
  - {name: i4i.4xlarge, arch: x86_64, vcpus: 16, speed: 0.65, memory_gib: 128, network_gbps: 9.375, disk_gib: 3492, iops: 385400, mibps: 2944, per_hour: 1.373}
  - {name: i4i.8xlarge, arch: x86_64, vcpus: 32, speed: 0.65, memory_gib: 256, network_gbps: 18.75, disk_gib: 6984, iops: 769122, mibps: 5942, per_hour: 2.746}
  - {name: i7i.large, arch: x86_64, vcpus: 2, speed: 0.65, memory_gib: 16, network_gbps: 1.171, disk_gib: 435, iops: 75029, mibps: 502, per_hour: 0.1888}
  - {name: i7i.xlarge, arch: x86_64, vcpus: 4, speed: 0.65, memory_gib: 32, network_gbps: 2.343, disk_gib: 872, iops: 150061, mibps: 1008, per_hour: 0.3775}
  - {name: i7i.2xlarge, arch: x86_64, vcpus: 8, speed: 0.65, memory_gib: 64, network_gbps: 4.687, disk_gib: 1746, iops: 300483, mibps: 2034, per_hour: 0.755}
  - {name: i7i.4xlarge, arch: x86_64, vcpus: 16, speed: 0.65, memory_gib: 128, network_gbps: 9.375, disk_gib: 3492, iops: 583935, mibps: 4069, per_hour: 1.5101}
  - {name: i7i.8xlarge, arch: x86_64, vcpus: 32, speed: 0.65, memory_gib: 256, network_gbps: 25, disk_gib: 6984, iops: 1015409, mibps: 8138, per_hour: 3.0202}
  - {name: i8g.large, arch: arm64, vcpus: 2, memory_gib: 16, network_gbps: 1.172, disk_gib: 435, iops: 75029, mibps: 502, per_hour: 0.1716}
  - {name: i8g.xlarge, arch: arm64, vcpus: 4, memory_gib: 32, network_gbps: 2.344, disk_gib: 872, iops: 150059, mibps: 1008, per_hour: 0.3432}
  - {name: i8g.2xlarge, arch: arm64, vcpus: 8, memory_gib: 64, network_gbps: 4.688, disk_gib: 1746, iops: 300481, mibps: 2034, per_hour: 0.6864}
  - {name: i8g.4xlarge, arch: arm64, vcpus: 16, memory_gib: 128, network_gbps: 9.375, disk_gib: 3492, iops: 572927, mibps: 4069, per_hour: 1.3728}
  - {name: i8g.8xlarge, arch: arm64, vcpus: 32, memory_gib: 256, network_gbps: 25, disk_gib: 6984, iops: 981804, mibps: 8137, per_hour: 2.7456}
  - {name: i3en.large, arch: x86_64, vcpus: 2, speed: 0.65, memory_gib: 16, network_gbps: 2.1, disk_gib: 1164, iops: 43315, mibps: 315, per_hour: 0.226}
  - {name: i3en.xlarge, arch: x86_64, vcpus: 4, speed: 0.65, memory_gib: 32, network_gbps: 4.2, disk_gib: 2328, iops: 84480, mibps: 636, per_hour: 0.452}
  - {name: i3en.2xlarge, arch: x86_64, vcpus: 8, speed: 0.65, memory_gib: 64, network_gbps: 8.4, disk_gib: 4656, iops: 168960, mibps: 1272, per_hour: 0.904}
  - {name: i7ie.large, arch: x86_64, vcpus: 2, speed: 0.65, memory_gib: 16, network_gbps: 2.083, disk_gib: 1164, iops: 54183, mibps: 476, per_hour: 0.2599}
  - {name: i7ie.xlarge, arch: x86_64, vcpus: 4, speed: 0.65, memory_gib: 32, network_gbps: 4.166, disk_gib: 2328, iops: 108413, mibps: 953, per_hour: 0.5198}
  - {name: i7ie.2xlarge, arch: x86_64, vcpus: 8, speed: 0.65, memory_gib: 64, network_gbps: 8.333, disk_gib: 4656, iops: 216473, mibps: 1907, per_hour: 1.0396}
  - {name: i7ie.3xlarge, arch: x86_64, vcpus: 12, speed: 0.65, memory_gib: 96, network_gbps: 12.5, disk_gib: 6984, iops: 325522, mibps: 2906, per_hour: 1.5594}
  - {name: i7ie.6xlarge, arch: x86_64, vcpus: 24, speed: 0.65, memory_gib: 192, network_gbps: 25, disk_gib: 13969, iops: 530925, mibps: 5812, per_hour: 3.1188}
  - {name: i8ge.large, arch: arm64, vcpus: 2, memory_gib: 16, network_gbps: 2.1, disk_gib: 1164, iops: 54183, mibps: 476, per_hour: 0.2373}
  - {name: i8ge.xlarge, arch: arm64, vcpus: 4, memory_gib: 32, network_gbps: 4.2, disk_gib: 2328, iops: 108413, mibps: 953, per_hour: 0.4746}
  - {name: i8ge.2xlarge, arch: arm64, vcpus: 8, memory_gib: 64, network_gbps: 8.4, disk_gib: 4656, iops: 216851, mibps: 1907, per_hour: 0.9492}
  - {name: i8ge.3xlarge, arch: arm64, vcpus: 12, memory_gib: 96, network_gbps: 12.5, disk_gib: 6984, iops: 325520, mibps: 2906, per_hour: 1.4238}
  - {name: i8ge.6xlarge, arch: arm64, vcpus: 24, memory_gib: 192, network_gbps: 37.5, disk_gib: 13969, iops: 529327, mibps: 5812, per_hour: 2.8476}
