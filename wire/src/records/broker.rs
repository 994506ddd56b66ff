//! Metadata records about brokers and controllers.

use crate::message::messages;
use crate::uuid::Uuid;

messages! {
    /// A broker's complete registration. v1: controlled shutdown. v2: migration from ZooKeeper. v3:
    /// log directories. v4: cordoned log directories.
    RegisterBrokerRecord, flexible 0 {
        /// The broker's node id.
        broker_id: i32 => 0+;
        /// Whether the broker is migrating from ZooKeeper (KIP-866).
        is_migrating_zk_broker: bool => 2+;
        /// A random id that changes with every start of the broker's process.
        incarnation_id: Uuid => 0+;
        /// The broker epoch, which is the offset of this registration in the log.
        broker_epoch: i64 => 0+;
        /// The addresses of the broker's listeners.
        end_points: Vec<BrokerEndpoint> => 0+;
        /// The feature levels that the broker supports.
        features: Vec<BrokerFeature> => 0+;
        /// The broker's rack, or null.
        rack: Option<String> => 0+, null 0+, default Some(String::new());
        /// Whether the broker is fenced. A fenced broker may not lead partitions.
        fenced: bool => 0+, default true;
        /// Whether the broker is in a controlled shutdown.
        in_controlled_shutdown: bool => 1+;
        /// The ids of the broker's log directories.
        log_dirs: Vec<Uuid> => 3+, tag 0;
        /// The log directories that accept no new partitions.
        cordoned_log_dirs: Option<Vec<Uuid>> => 4+, null 4+, tag 1;
    }

    /// The address of one of a broker's listeners.
    BrokerEndpoint, flexible 0 {
        /// The listener's name.
        name: String => 0+;
        /// The host.
        host: String => 0+;
        /// The port.
        port: u16 => 0+;
        /// The security protocol: 0 plaintext, 1 TLS, 2 SASL, 3 SASL over TLS.
        security_protocol: i16 => 0+;
    }

    /// The levels of a feature that a broker supports.
    BrokerFeature, flexible 0 {
        /// The feature's name.
        name: String => 0+;
        /// The smallest level.
        min_supported_version: i16 => 0+;
        /// The largest level.
        max_supported_version: i16 => 0+;
    }

    /// A broker is permanently removed from the cluster.
    UnregisterBrokerRecord, flexible 0 {
        /// The broker's node id.
        broker_id: i32 => 0+;
        /// The broker epoch.
        broker_epoch: i64 => 0+;
    }

    /// A broker is fenced.
    FenceBrokerRecord, flexible 0 {
        /// The broker's node id.
        id: i32 => 0+;
        /// The broker epoch.
        epoch: i64 => 0+;
    }

    /// A broker is no longer fenced.
    UnfenceBrokerRecord, flexible 0 {
        /// The broker's node id.
        id: i32 => 0+;
        /// The broker epoch.
        epoch: i64 => 0+;
    }

    /// A broker's registration has changed. Written in the lowest version that fits.
    BrokerRegistrationChangeRecord, flexible 0 {
        /// The broker's node id.
        broker_id: i32 => 0+;
        /// The broker epoch.
        broker_epoch: i64 => 0+;
        /// 1 fences the broker, -1 unfences it, and 0 changes nothing.
        fenced: i8 => 0+, tag 0;
        /// 1 starts a controlled shutdown, and 0 changes nothing.
        in_controlled_shutdown: i8 => 1+, tag 1;
        /// The ids of the broker's log directories. An empty list means unchanged.
        log_dirs: Vec<Uuid> => 2+, tag 2;
        /// The log directories that accept no new partitions; null means unchanged.
        cordoned_log_dirs: Option<Vec<Uuid>> => 3+, null 3+, tag 3;
    }

    /// A controller registers.
    RegisterControllerRecord, flexible 0 {
        /// The controller's node id.
        controller_id: i32 => 0+;
        /// A random id that changes with every start of the controller's process.
        incarnation_id: Uuid => 0+;
        /// Whether the controller is ready for a migration from ZooKeeper (KIP-866).
        zk_migration_ready: bool => 0+;
        /// The addresses of the controller's listeners.
        end_points: Vec<ControllerEndpoint> => 0+;
        /// The feature levels that the controller supports.
        features: Vec<ControllerFeature> => 0+;
    }

    /// The address of one of a controller's listeners.
    ControllerEndpoint, flexible 0 {
        /// The listener's name.
        name: String => 0+;
        /// The host.
        host: String => 0+;
        /// The port.
        port: u16 => 0+;
        /// The security protocol: 0 plaintext, 1 TLS, 2 SASL, 3 SASL over TLS.
        security_protocol: i16 => 0+;
    }

    /// The levels of a feature that a controller supports.
    ControllerFeature, flexible 0 {
        /// The feature's name.
        name: String => 0+;
        /// The smallest level.
        min_supported_version: i16 => 0+;
        /// The largest level.
        max_supported_version: i16 => 0+;
    }

    /// A controller is removed from the cluster.
    UnregisterControllerRecord, flexible 0 {
        /// The controller's node id.
        controller_id: i32 => 0+;
    }
}
