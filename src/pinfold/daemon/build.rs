//! Converts the typed configuration into the settings of each crate.

use pinfold_base::error::Result;
use pinfold_cluster::{ClusterSettings, Informer, MetricSource};
use pinfold_config::{self as config, Config, ContentKeys, Identity, IpfsSection, PeerFolder};
use pinfold_ipfs::embedded::EmbeddedConfig;
use pinfold_ipfs::kubo::Kubo;
use pinfold_ipfs::none::NoNode;
use pinfold_ipfs::removable::{RemovableNode, StoreLocation};
use pinfold_ipfs::unixfs::ImportSettings;
use pinfold_ipfs::Ipfs;
use pinfold_net::{HostConfig, HostKeys};
use pinfold_raft::ConsensusConfig;
use std::sync::Arc;

pub(super) fn host(config: &Config, identity: &Identity, keys: HostKeys) -> HostConfig {
    let cluster = &config.cluster;
    let listen = cluster.listen_multiaddress.iter().filter(|a| config::address::is_tcp(a)).cloned().collect();
    let mdns = (!cluster.mdns_interval.is_zero()).then(|| ("cluster".to_string(), cluster.mdns_interval));
    HostConfig {
        listen_key: "cluster.listen_multiaddress",
        keypair: identity.keypair().clone(),
        keys,
        listen,
        announce: cluster.announce_multiaddress.clone(),
        agent: agent(),
        protocol_version: "/pinfold/1".into(),
        dial_timeout: cluster.dial_peer_timeout,
        mdns,
        max_connections: cluster.connection_manager.high_water as usize,
    }
}

fn agent() -> String {
    format!("pinfold/{}", pinfold_base::VERSION)
}

pub(super) fn consensus(config: &Config, identity: &Identity) -> ConsensusConfig {
    let raft = &config.consensus;
    let (heartbeat, election) = raft.timing();
    ConsensusConfig {
        peer_id: identity.peer_id(),
        name: config.cluster.peername.clone(),
        heartbeat,
        election,
        wait_for_leader: raft.wait_for_leader_timeout,
        network_timeout: raft.network_timeout,
        commit_retries: raft.commit_retries,
        commit_retry_delay: raft.commit_retry_delay,
        commit_timeout: raft.commit_timeout,
        lease: raft.lease(),
        max_append_entries: raft.max_append_entries as usize,
        trailing_logs: raft.trailing_logs,
        snapshot_threshold: raft.snapshot_threshold,
        snapshot_interval: raft.snapshot_interval,
        max_voters: raft.max_voters as usize,
    }
}

pub(super) fn settings(config: &Config, folder: &PeerFolder) -> ClusterSettings {
    let connect = match &config.ipfs {
        IpfsSection::Http(http) => http.connect_swarms_delay,
        IpfsSection::Embedded(embedded) => embedded.connect_swarms_delay,
    };
    ClusterSettings {
        replication_min: config.cluster.replication_factor_min,
        replication_max: config.cluster.replication_factor_max,
        ping_interval: config.cluster.monitor_ping_interval,
        check_interval: config.monitor.check_interval,
        allocate_by: config.allocator.allocate_by.clone(),
        informers: informers(config),
        informer_trigger: match &config.ipfs {
            IpfsSection::Http(http) => http.informer_trigger_interval,
            IpfsSection::Embedded(_) => 0,
        },
        repin: !config.cluster.disable_repinning,
        repin_grace: config.cluster.repin_grace,
        drained_file: config.resolve(folder, &config.consensus.data_folder).join("drained"),
        connect_swarms: (!connect.is_zero() && !config.consensus.witness).then_some(connect),
        state_sync_interval: config.cluster.state_sync_interval,
        versions_kept: config.cluster.versions_kept,
        versions_kept_for: config.cluster.versions_kept_for,
        witness: config.consensus.witness,
        follower: config.cluster.follower_mode,
        content_keys: ContentKeys::of(folder),
        folder: folder.clone(),
        public_options: pinfold_public::PublicOptions {
            gateway_url: config
                .public_gateway
                .as_ref()
                .map(|api| api.url.trim_end_matches('/').to_owned())
                .filter(|url| !url.is_empty()),
            uses_mdns: !config.cluster.mdns_interval.is_zero(),
        },
        own_program: super::restart::own_program,
        public: config::public::section(&mut config.clone()).ok().map(|section| Box::new(section.clone())),
    }
}

/// The metrics that this peer is configured to publish. A witness publishes none, so that nothing is
/// allocated to it even by peers that do not know its role yet.
fn informers(config: &Config) -> Vec<Informer> {
    if config.consensus.witness {
        return Vec::new();
    }
    let informer = &config.informer;
    let disk = informer.disk.as_ref();
    let disk = disk.map(|d| Informer { ttl: d.metric_ttl, measure: MetricSource::Disk(d.metric_type) });
    let tags = informer.tags.as_ref();
    let tags = tags.map(|t| Informer { ttl: t.metric_ttl, measure: MetricSource::Tags(t.tags.clone()) });
    let queue = informer.pinqueue.as_ref();
    let queue =
        queue.map(|p| Informer { ttl: p.metric_ttl, measure: MetricSource::PinQueue(p.weight_bucket_size) });
    let pins =
        informer.numpin.as_ref().map(|n| Informer { ttl: n.metric_ttl, measure: MetricSource::NumPin });
    [disk, tags, queue, pins].into_iter().flatten().collect()
}

fn import_settings(section: &config::EmbeddedSection) -> ImportSettings {
    match section.import_profile {
        config::ImportProfile::V0 => ImportSettings::default(),
        config::ImportProfile::V1 => ImportSettings::v1_2025(),
    }
}

/// The IPFS node of this peer. `keys` are those of an embedded one.
pub(super) async fn ipfs(config: &Config, folder: &PeerFolder, keys: &HostKeys) -> Result<Arc<dyn Ipfs>> {
    if config.consensus.witness {
        return Ok(Arc::new(NoNode));
    }
    match &config.ipfs {
        IpfsSection::Http(http) => Ok(Arc::new(Kubo::new(http)?)),
        IpfsSection::Embedded(section) => {
            let data = config.resolve(folder, &section.data_folder);
            let (section, blocks, keys) = (section.clone(), data.clone(), keys.clone());
            let import = import_settings(&section);
            let settings = move || {
                let (section, data, keys) = (section.clone(), data.clone(), keys.clone());
                let made = pinfold_base::runtime::unblock(move || {
                    Ok(EmbeddedConfig {
                        keys,
                        listen: section.listen_multiaddress.clone(),
                        announce: section.announce_multiaddress.clone(),
                        storage_max: section.storage_max.limit(),
                        pin_timeout: section.pin_timeout,
                        import: import_settings(&section),
                        gc_interval: (!section.gc_interval.is_zero()).then_some(section.gc_interval),
                        ..EmbeddedConfig::new(data.clone(), Identity::of_node(&data)?)
                    })
                });
                futures::FutureExt::boxed(made)
            };
            let place = StoreLocation { blocks, home: folder.path().to_owned() };
            Ok(Arc::new(RemovableNode::start(place, Arc::new(settings), import).await?))
        }
    }
}
