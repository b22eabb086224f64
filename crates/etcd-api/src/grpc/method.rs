//! The served methods. Other etcd methods return UNIMPLEMENTED.

macro_rules! methods {
    ($($method:ident = $kind:literal $service:literal $name:literal,)*) => {
        /// A method that is served.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Method { $($method,)* }

        impl Method {
            /// All of them, in the order of their numbers.
            pub(crate) const ALL: &[Self] = &[$(Self::$method,)*];

            /// The method of a request path.
            pub(crate) fn find(path: &str) -> Option<Self> {
                match path {
                    $(concat!("/", $service, "/", $name) => Some(Self::$method),)*
                    _ => None,
                }
            }

            /// `unary`, `server_stream` or `bidi_stream`.
            pub(crate) fn kind(self) -> &'static str {
                match self { $(Self::$method => $kind,)* }
            }

            pub(crate) fn service(self) -> &'static str {
                match self { $(Self::$method => $service,)* }
            }

            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$method => $name,)* }
            }
        }
    };
}

impl Method {
    /// Whether it belongs to the service of users and roles.
    pub(crate) fn is_auth_method(self) -> bool {
        self.service() == "etcdserverpb.Auth"
    }

    /// Whether the messages of its calls are counted; tonic handles those of its own streams.
    pub(crate) fn messages_are_seen(self) -> bool {
        !matches!(self, Self::Reflection | Self::ReflectionAlpha)
    }
}

methods! {
    Range = "unary" "etcdserverpb.KV" "Range",
    RangeStream = "server_stream" "etcdserverpb.KV" "RangeStream",
    Put = "unary" "etcdserverpb.KV" "Put",
    Txn = "unary" "etcdserverpb.KV" "Txn",
    DeleteRange = "unary" "etcdserverpb.KV" "DeleteRange",
    Compact = "unary" "etcdserverpb.KV" "Compact",
    Watch = "bidi_stream" "etcdserverpb.Watch" "Watch",
    LeaseGrant = "unary" "etcdserverpb.Lease" "LeaseGrant",
    LeaseRevoke = "unary" "etcdserverpb.Lease" "LeaseRevoke",
    LeaseKeepAlive = "bidi_stream" "etcdserverpb.Lease" "LeaseKeepAlive",
    LeaseTimeToLive = "unary" "etcdserverpb.Lease" "LeaseTimeToLive",
    LeaseLeases = "unary" "etcdserverpb.Lease" "LeaseLeases",
    AuthEnable = "unary" "etcdserverpb.Auth" "AuthEnable",
    AuthDisable = "unary" "etcdserverpb.Auth" "AuthDisable",
    AuthStatus = "unary" "etcdserverpb.Auth" "AuthStatus",
    Authenticate = "unary" "etcdserverpb.Auth" "Authenticate",
    UserAdd = "unary" "etcdserverpb.Auth" "UserAdd",
    UserGet = "unary" "etcdserverpb.Auth" "UserGet",
    UserList = "unary" "etcdserverpb.Auth" "UserList",
    UserDelete = "unary" "etcdserverpb.Auth" "UserDelete",
    UserChangePassword = "unary" "etcdserverpb.Auth" "UserChangePassword",
    UserGrantRole = "unary" "etcdserverpb.Auth" "UserGrantRole",
    UserRevokeRole = "unary" "etcdserverpb.Auth" "UserRevokeRole",
    RoleAdd = "unary" "etcdserverpb.Auth" "RoleAdd",
    RoleGet = "unary" "etcdserverpb.Auth" "RoleGet",
    RoleList = "unary" "etcdserverpb.Auth" "RoleList",
    RoleDelete = "unary" "etcdserverpb.Auth" "RoleDelete",
    RoleGrantPermission = "unary" "etcdserverpb.Auth" "RoleGrantPermission",
    RoleRevokePermission = "unary" "etcdserverpb.Auth" "RoleRevokePermission",
    MemberList = "unary" "etcdserverpb.Cluster" "MemberList",
    MemberAdd = "unary" "etcdserverpb.Cluster" "MemberAdd",
    MemberRemove = "unary" "etcdserverpb.Cluster" "MemberRemove",
    MemberUpdate = "unary" "etcdserverpb.Cluster" "MemberUpdate",
    MemberPromote = "unary" "etcdserverpb.Cluster" "MemberPromote",
    Alarm = "unary" "etcdserverpb.Maintenance" "Alarm",
    Status = "unary" "etcdserverpb.Maintenance" "Status",
    Defragment = "unary" "etcdserverpb.Maintenance" "Defragment",
    Hash = "unary" "etcdserverpb.Maintenance" "Hash",
    HashKv = "unary" "etcdserverpb.Maintenance" "HashKV",
    MoveLeader = "unary" "etcdserverpb.Maintenance" "MoveLeader",
    Downgrade = "unary" "etcdserverpb.Maintenance" "Downgrade",
    Snapshot = "server_stream" "etcdserverpb.Maintenance" "Snapshot",
    Lock = "unary" "v3lockpb.Lock" "Lock",
    Unlock = "unary" "v3lockpb.Lock" "Unlock",
    Campaign = "unary" "v3electionpb.Election" "Campaign",
    Proclaim = "unary" "v3electionpb.Election" "Proclaim",
    Leader = "unary" "v3electionpb.Election" "Leader",
    Observe = "server_stream" "v3electionpb.Election" "Observe",
    Resign = "unary" "v3electionpb.Election" "Resign",
    HealthCheck = "unary" "grpc.health.v1.Health" "Check",
    HealthList = "unary" "grpc.health.v1.Health" "List",
    HealthWatch = "server_stream" "grpc.health.v1.Health" "Watch",
    Reflection = "bidi_stream" "grpc.reflection.v1.ServerReflection" "ServerReflectionInfo",
    ReflectionAlpha =
        "bidi_stream" "grpc.reflection.v1alpha.ServerReflection" "ServerReflectionInfo",
}
