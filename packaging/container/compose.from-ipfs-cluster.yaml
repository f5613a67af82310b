# For those who run ipfs-cluster's docker-compose.yml: the same services, variables and folders, with pinfold.
# docs/guides/container.md says how to switch. For a new cluster take compose.yaml.
#
# The peers find each other by CLUSTER_SECRET, which .env beside this file holds: 64 hexadecimal digits.

x-cluster: &cluster
  image: pinfold:latest
  command: [up, --upgrade, --ipfs, kubo]
  restart: unless-stopped
  # Leadership is handed over, and what is under way comes to its end.
  stop_grace_period: 2m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-ipfs: &ipfs
  image: ipfs/kubo:release
  restart: unless-stopped

services:
  ipfs0:
    <<: *ipfs
    container_name: ipfs0
    volumes:
      - ./compose/ipfs0:/data/ipfs

  cluster0:
    <<: *cluster
    container_name: cluster0
    depends_on: [ipfs0]
    environment:
      IPFS_CLUSTER_PATH: /data/ipfs-cluster
      TMPDIR: /data/ipfs-cluster
      IPFS_CLUSTER_CONSENSUS: crdt
      CLUSTER_PEERNAME: cluster0
      CLUSTER_SECRET: ${CLUSTER_SECRET:?write it to .env}
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/cluster0/tcp/9096
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs0/tcp/5001
      # Without a password, for the containers of this file and, by the port below, for programs on this machine.
      CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS: /ip4/0.0.0.0/tcp/9094
      CLUSTER_RESTAPI_OPENTONETWORK: "true"
    ports:
      # Without 127.0.0.1 everyone on your network could change the cluster.
      - "127.0.0.1:9094:9094"
    volumes:
      - ./compose/cluster0:/data/ipfs-cluster

  ipfs1:
    <<: *ipfs
    container_name: ipfs1
    volumes:
      - ./compose/ipfs1:/data/ipfs

  cluster1:
    <<: *cluster
    container_name: cluster1
    depends_on: [ipfs1]
    environment:
      IPFS_CLUSTER_PATH: /data/ipfs-cluster
      TMPDIR: /data/ipfs-cluster
      IPFS_CLUSTER_CONSENSUS: crdt
      CLUSTER_PEERNAME: cluster1
      CLUSTER_SECRET: ${CLUSTER_SECRET:?write it to .env}
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/cluster1/tcp/9096
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs1/tcp/5001
    volumes:
      - ./compose/cluster1:/data/ipfs-cluster

  ipfs2:
    <<: *ipfs
    container_name: ipfs2
    volumes:
      - ./compose/ipfs2:/data/ipfs

  cluster2:
    <<: *cluster
    container_name: cluster2
    depends_on: [ipfs2]
    environment:
      IPFS_CLUSTER_PATH: /data/ipfs-cluster
      TMPDIR: /data/ipfs-cluster
      IPFS_CLUSTER_CONSENSUS: crdt
      CLUSTER_PEERNAME: cluster2
      CLUSTER_SECRET: ${CLUSTER_SECRET:?write it to .env}
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/cluster2/tcp/9096
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs2/tcp/5001
    volumes:
      - ./compose/cluster2:/data/ipfs-cluster
