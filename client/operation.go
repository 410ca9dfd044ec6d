package client

import (
	"fmt"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshkv/meshkv/internal/model/op"
)

// An Operation identifies what a Call does. The numbers are part of the native protocol
// and must never change.
//
// An Operation below 128 is sent as the request type. The types 6, 7, 14, 17 and 28 to
// 30 are reserved for the protocol's own use. An Operation above 128 is an
// administrative call, which is sent in an envelope as its number minus 128.
//
// Low-level API: most applications do not need this.
type Operation uint8

// The operations. Each comment says what the operation does, which fields of [Call] it
// uses, and what it returns: fields of [Reply], or the type of Reply.Document.
const (
	OpPut        Operation = 1  // writes Call.Value to Call.Key in Call.Keyspace, with the options Call.Put; returns Reply.Version
	OpGet        Operation = 2  // reads Call.Key in Call.Keyspace, with the options Call.Get; returns Reply.Entry
	OpDelete     Operation = 3  // deletes Call.Key in Call.Keyspace, with the options Call.Delete; returns Reply.Version and Reply.Deleted
	OpList       Operation = 4  // lists the prefix Call.Key in Call.Keyspace, with the options Call.List; returns Reply.Entries and Reply.More
	OpWatch      Operation = 5  // watches the prefix Call.Key in Call.Keyspace, with the options Call.Watch
	OpInfo       Operation = 8  // describes Call.Keyspace; returns a KeyspaceInfo
	OpDigest     Operation = 9  // hashes the contents of Call.Keyspace; returns a Digest
	OpKeyspaces  Operation = 10 // lists the node's keyspaces; returns a []KeyspaceInfo
	OpMembers    Operation = 11 // lists the cluster's members; returns a []Member. Call.Key is reserved for a Membership
	OpStatus     Operation = 12 // describes the node; returns a Status
	OpLeave      Operation = 13 // makes the executing node leave the cluster
	OpForceLeave Operation = 15 // marks the failed member named Call.Key as having left
	OpStrong     Operation = 16 // executes Call.Strong on the strong keyspace Call.Keyspace; returns a StrongReply
	OpUpdate     Operation = 20 // applies the changes Call.Steps to Call.Keyspace, with the options Call.Update; returns Reply.Version
	OpView       Operation = 21 // describes Call.Key in Call.Keyspace, with the options Call.Get; returns a View
	OpElements   Operation = 22 // lists the elements of Call.Key in Call.Keyspace, with the options Call.Elements; returns Reply.Elements and Reply.More
	OpHistory    Operation = 25 // lists recent changes to Call.Key in Call.Keyspace, with the options Call.History; returns a History
	OpSettings   Operation = 26 // applies Call.Settings to Call.Keyspace, or only reads the settings if that field is nil; returns a KeyspaceSettings
	OpKnown      Operation = 27 // executes Client.Known for the internal keyspace ID Call.Keyspace and the replica ID Call.Life; returns a []byte

	OpQueryServices  Operation = 40 // executes the query Call.Service on the service catalog; returns a ServiceResult
	OpChangeServices Operation = 41 // applies Call.Service to the node's own services and checks

	OpGetAt        Operation = 42 // reads Call.Key in Call.Keyspace as it was, with the options Call.Past; returns a Past
	OpListAt       Operation = 43 // lists the prefix Call.Key in Call.Keyspace as it was, with the options Call.Past; returns a Past
	OpChangesSince Operation = 44 // lists the changes to the prefix Call.Key in Call.Keyspace, with the options Call.Past; returns a Past
	OpPlanUndo     Operation = 45 // plans how to revert the changes to the prefix Call.Key in Call.Keyspace that Call.Past selects; returns a Past
	OpUndo         Operation = 46 // like OpPlanUndo, but also executes the page of the plan

	// OpHandOverHistory copies the history of a keyspace between nodes. Call.Past holds the request; it returns a []byte.
	OpHandOverHistory Operation = 50
	// OpHandOverRemoved asks a node to fetch the caller's files of the removed Call.Keyspace. Call.Past holds the request.
	OpHandOverRemoved Operation = 51

	OpCreateKeyspace  Operation = 129 // creates Call.Keyspace as Call.Spec describes
	OpRemoveKeyspace  Operation = 130 // removes Call.Keyspace
	OpStrongInfo      Operation = 131 // describes the Raft group of Call.Keyspace; returns a StrongInfo
	OpAddVoter        Operation = 132 // adds the server named Call.Key to the voters of Call.Keyspace
	OpRemoveVoter     Operation = 133 // removes the server named Call.Key from the voters of Call.Keyspace
	OpDecommission    Operation = 134 // moves all replicas away from the server named Call.Key
	OpRecoverKeyspace Operation = 135 // restarts the Raft group of Call.Keyspace from the surviving server named Call.Key; returns a RecoveryReport
	OpTakeBack        Operation = 136 // reverses OpDecommission for the server named Call.Key
	OpCompareReplicas Operation = 137 // compares the replicas of Call.Keyspace; returns a ReplicaComparison
	OpClients         Operation = 138 // lists the clients and their permissions; returns an []Access
	OpChangeAccess    Operation = 139 // applies Call.Access to the client named Call.Key; returns an Access
	OpRemoveClient    Operation = 140 // removes the client named Call.Key
	OpRevokeNode      Operation = 141 // revokes the member named Call.Key, with the options Call.Revoke
	OpJoinToken       Operation = 142 // issues a join token, with the options Call.Join; returns a JoinToken
	OpRotateAuthority Operation = 143 // executes the CA rotation step Call.Key: AuthorityRenew, AuthorityReplace or AuthorityFinish
	OpInspect         Operation = 144 // fetches the debugging data that Call.Key names (see Client.Inspect); returns a []byte
	OpReload          Operation = 145 // sets the log level to Call.Key, or rereads the configuration if Call.Key is empty; returns a Reloaded
	OpHealth          Operation = 146 // describes the cluster's Raft groups; returns a Health
	OpLeaveByForce    Operation = 147 // like OpLeave, but data that cannot be handed off is lost
	OpSetVoters       Operation = 148 // sets the number of voters of Call.Keyspace to Call.Spec.Voters
	// OpMoveConsulPrefix makes the eventual keyspace Call.Keyspace serve a prefix of Consul's keys,
	// and moves them there. Call.Key is STRONG/PREFIX, where STRONG is the strong keyspace of the
	// Consul endpoint. If Call.Key is only STRONG, the keys move back.
	OpMoveConsulPrefix Operation = 149

	OpRecover         Operation = 150 // recovers all Raft groups that lost their quorum, with the options Call.Recover; returns a Recovery
	OpStartEpoch      Operation = 151 // executes Client.StartEpoch with Call.Keyspace, Call.Spec and Call.Epoch; returns a uint64 above which new revisions start
	OpBackupSecurity  Operation = 152 // reads security records from the cursor Call.Key (see Client.BackupSecurity); returns a SecurityPage
	OpRestoreSecurity Operation = 153 // restores the records in Call.Security; returns a RestoredSecurity

	OpErase            Operation = 154 // executes Client.Erase for Call.Key in Call.Keyspace; returns an Erasure
	OpEraseKeyspace    Operation = 155 // executes Client.EraseKeyspace for Call.Keyspace; returns an Erasure
	OpErasure          Operation = 156 // executes Client.Erasure for Call.Key in Call.Keyspace; returns an Erasure
	OpRemovedKeyspaces Operation = 157 // lists the restorable removals of Call.Keyspace, or of all keyspaces if that is empty; returns a []RemovedKeyspace
	OpReadRemoved      Operation = 158 // reads a part of the node's copy of the removed Call.Keyspace; Call.Key is MODE/GENERATION/OFFSET, or MODE/GENERATION/FILE/OFFSET for another of its files; returns a []byte, which is empty at the end
	OpInspectRemoved   Operation = 159 // lists the files that the nodes keep of the removed Call.Keyspace; Call.Key is MODE/GENERATION; returns JSON in a []byte

	OpAttest   Operation = 160 // signs Call.Key with the node's key; returns a trust.Attestation as JSON, in a []byte
	OpVerifier Operation = 161 // describes what the node trusts, unless that has the version Call.Key; returns JSON in a []byte

	OpEraseRemoved Operation = 170 // executes Client.EraseRemoved for Call.Keyspace; returns an Erasure
	OpRecordCopy   Operation = 171 // records that Call.Keyspace is restored from the keyspace Call.Key; see Erasure.Copies. A Call.Key of the form MODE/GENERATION is its own removed predecessor

	OpSupersede Operation = 172 // makes the restored keys of Call.Keyspace replace the writes that the backup had seen; Call.Key and Call.Value are internal; returns a bool
)

// operations describes every operation; package op explains the columns. A new operation
// needs a constant above and a row here. The table is never modified.
//
// Columns: name, effect, permission scope, route, deadline, request layout, reply, metric label, flags.
var operations = [256]row{
	// Reads and writes of keys.
	OpPut:      {"put", op.Write, op.ScopeKey, op.AtSyncedReplica, op.Long, op.ReqPut, written, "put", op.Creates},
	OpGet:      {"get", op.Read, op.ScopeKey, op.AtSyncedReplica, op.Short, op.ReqGet, oneEntry, "get", op.Relayable},
	OpDelete:   {"delete", op.Write, op.ScopeKey, op.AtSyncedReplica, op.Long, op.ReqDelete, written, "delete", op.EmptyIfMissing},
	OpList:     {"list", op.Read, op.ScopePrefix, op.AtSyncedReplica, op.Long, op.ReqList, entryPage, "list", op.Relayable | op.EmptyIfMissing},
	OpUpdate:   {"update", op.Write, op.ScopeSteps, op.AtSyncedReplica, op.Long, op.ReqUpdate, written, "update", op.EventualOnly | op.Creates},
	OpView:     {"view", op.Read, op.ScopeKey, op.AtSyncedReplica, op.Short, op.ReqKey, oneView, "view", op.Relayable | op.EventualOnly},
	OpElements: {"elements", op.Read, op.ScopeKey, op.AtSyncedReplica, op.Long, op.ReqElements, elementPage, "elements", op.Relayable | op.EventualOnly},

	// Other operations on the contents of a keyspace.
	OpWatch:   {"watch", op.Read, op.ScopePrefix, op.AtReplica, op.Stream, op.ReqWatch, eventStream, "watch", op.Creates},
	OpStrong:  {"strong call", op.Varies, op.ScopeStrong, op.AtReplica, op.Long, op.ReqStrong, strongResult, "strong", 0},
	OpInfo:    {"info", op.Read, op.ScopeKeyspace, op.AtReplica, op.Short, op.ReqKeyspace, document[KeyspaceInfo](), "info", op.Relayable},
	OpDigest:  {"digest", op.Read, op.ScopeKeyspace, op.AtReplica, op.Short, op.ReqKeyspace, document[Digest](), "digest", op.Relayable},
	OpHistory: {"history", op.Read, op.ScopeKey, op.AtReplica, op.Long, op.ReqHistory, document[History](), "history", op.Relayable | op.EventualOnly},

	// Reads of the past.
	OpGetAt:        {"get at", op.Read, op.ScopeKey, op.AtReplica, op.Long, op.ReqPast, document[Past](), "history", op.Relayable},
	OpListAt:       {"list at", op.Read, op.ScopePrefix, op.AtReplica, op.Long, op.ReqPast, document[Past](), "history", op.Relayable},
	OpChangesSince: {"changes since", op.Read, op.ScopePrefix, op.AtReplica, op.Long, op.ReqPast, document[Past](), "history", op.Relayable},
	OpPlanUndo:     {"plan undo", op.Read, op.ScopePrefix, op.AtReplica, op.Long, op.ReqPast, document[Past](), "history", op.Relayable},
	OpUndo:         {"undo", op.Write, op.ScopePrefix, op.AtReplica, op.Long, op.ReqPast, document[Past](), "history", 0},

	// The node and the cluster.
	OpKeyspaces:    {"keyspaces", op.Read, op.ScopeAnyClient, op.AtNode, op.Long, op.ReqNone, document[[]KeyspaceInfo](), "keyspaces", op.Relayable},
	OpMembers:      {"members", op.Read, op.ScopeAnyClient, op.AtNode, op.Long, op.ReqMembers, document[[]Member](), "members", op.Relayable},
	OpStatus:       {"status", op.Read, op.ScopeAnyClient, op.AtNode, op.Long, op.ReqNone, document[Status](), "status", op.Relayable},
	OpLeave:        {"leave", op.Write, op.ScopeCluster, op.AtNode, op.Long, op.ReqNone, noResult, "leave", 0},
	OpForceLeave:   {"force-leave", op.Write, op.ScopeCluster, op.AtNode, op.Long, op.ReqName, noResult, "force_leave", 0},
	OpKnown:        {"known", op.Read, op.ScopePeers, op.AtNode, op.Long, op.ReqKnown, rawBytes, "info", 0},
	OpHealth:       {"health", op.Read, op.ScopeAnyClient, op.AtNode, op.Long, op.ReqAdmin, document[Health](), "admin", 0},
	OpLeaveByForce: {"leave by force", op.Write, op.ScopeCluster, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpDecommission: {"decommission", op.Write, op.ScopeCluster, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpTakeBack:     {"take back", op.Write, op.ScopeCluster, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpRecover:      {"recover", op.Write, op.ScopeCluster, op.AtNode, op.Long, op.ReqAdmin, document[Recovery](), "admin", 0},
	OpInspect:      {"inspect", op.Read, op.ScopeAdmin, op.AtNode, op.Long, op.ReqAdmin, rawBytes, "admin", op.Relayable},
	OpReload:       {"reload", op.Write, op.ScopeCluster, op.AtNode, op.Long, op.ReqAdmin, document[Reloaded](), "admin", 0},

	// Calls between the nodes that keep history.
	OpHandOverHistory: {"hand over history", op.Read, op.ScopePeers, op.AtNode, op.Long, op.ReqPast, rawBytes, "history", 0},
	OpHandOverRemoved: {"hand over removed", op.Write, op.ScopePeers, op.AtNode, op.Long, op.ReqPast, noResult, "admin", 0},

	// The service catalog.
	OpQueryServices:  {"query services", op.Read, op.ScopeService, op.AtNode, op.Long, op.ReqService, document[ServiceResult](), "services", 0},
	OpChangeServices: {"change services", op.Write, op.ScopeService, op.AtNode, op.Long, op.ReqService, noResult, "register", 0},

	// Administration of keyspaces.
	OpSettings:        {"settings", op.Varies, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqSettings, document[KeyspaceSettings](), "admin", 0},
	OpCreateKeyspace:  {"create keyspace", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpRemoveKeyspace:  {"remove keyspace", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpAddVoter:        {"add voter", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpRemoveVoter:     {"remove voter", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpSetVoters:       {"set voters", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpStrongInfo:      {"strong info", op.Read, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[StrongInfo](), "admin", 0},
	OpCompareReplicas: {"compare replicas", op.Read, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[ReplicaComparison](), "admin", 0},
	OpRecoverKeyspace: {"recover keyspace", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[RecoveryReport](), "admin", 0},
	OpStartEpoch:      {"start epoch", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[uint64](), "admin", 0},
	OpSupersede:       {"supersede", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[bool](), "admin", 0},

	// Erasing, and removed keyspaces.
	OpErase:            {"erase", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[Erasure](), "admin", 0},
	OpEraseKeyspace:    {"erase keyspace", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[Erasure](), "admin", 0},
	OpEraseRemoved:     {"erase removed", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[Erasure](), "admin", 0},
	OpRecordCopy:       {"record copy", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpErasure:          {"erasure", op.Read, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[Erasure](), "admin", 0},
	OpRemovedKeyspaces: {"removed keyspaces", op.Read, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, document[[]RemovedKeyspace](), "admin", 0},
	OpReadRemoved:      {"read removed", op.Read, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, rawBytes, "admin", op.Relayable},
	OpInspectRemoved:   {"inspect removed", op.Read, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, rawBytes, "admin", 0},

	// Consul's keys in eventual keyspaces.
	OpMoveConsulPrefix: {"move consul prefix", op.Write, op.ScopeKeyspace, op.AtNode, op.Long, op.ReqAdmin, noResult, "admin", 0},

	// Credentials of a secured cluster.
	OpClients:         {"clients", op.Read, op.ScopeCluster, op.AtEndpoint, op.Long, op.ReqAdmin, document[[]Access](), "admin", 0},
	OpChangeAccess:    {"change access", op.Write, op.ScopeCluster, op.AtEndpoint, op.Long, op.ReqAdmin, document[Access](), "admin", 0},
	OpRemoveClient:    {"remove client", op.Write, op.ScopeCluster, op.AtEndpoint, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpRevokeNode:      {"revoke node", op.Write, op.ScopeCluster, op.AtEndpoint, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpJoinToken:       {"join token", op.Write, op.ScopeCluster, op.AtEndpoint, op.Long, op.ReqAdmin, document[JoinToken](), "admin", 0},
	OpRotateAuthority: {"rotate authority", op.Write, op.ScopeCluster, op.AtEndpoint, op.Long, op.ReqAdmin, noResult, "admin", 0},
	OpBackupSecurity:  {"backup security", op.Read, op.ScopeAllKeyspaces, op.AtEndpoint, op.Long, op.ReqAdmin, document[SecurityPage](), "admin", 0},
	OpRestoreSecurity: {"restore security", op.Write, op.ScopeCluster, op.AtEndpoint, op.Long, op.ReqAdmin, document[RestoredSecurity](), "admin", 0},
	OpAttest:          {"attest", op.Read, op.ScopeSocket, op.AtEndpoint, op.Long, op.ReqAdmin, rawBytes, "admin", 0},
	OpVerifier:        {"verifier", op.Read, op.ScopeSocket, op.AtEndpoint, op.Long, op.ReqAdmin, rawBytes, "admin", 0},
}

// A row is an op.Spec under a local name, so that the operations table can omit field
// names: go vet allows that only for local types. Without field names, the compiler
// rejects a row that lacks a column.
type row op.Spec

// The values of the reply column in the operations table. The function document builds
// the remaining ones.
var (
	noResult     = op.Reply{Kind: op.ReplyNone}
	written      = op.Reply{Kind: op.ReplyWritten}
	oneEntry     = op.Reply{Kind: op.ReplyEntry}
	oneView      = op.Reply{Kind: op.ReplyView}
	entryPage    = op.Reply{Kind: op.ReplyPage}
	elementPage  = op.Reply{Kind: op.ReplyElements}
	strongResult = op.Reply{Kind: op.ReplyStrong}
	rawBytes     = op.Reply{Kind: op.ReplyBytes}
	eventStream  = op.Reply{Kind: op.ReplyEvents}
)

// document describes a reply whose Document is a T, encoded with msgpack.
func document[T any]() op.Reply {
	return op.Reply{Kind: op.ReplyDocument, Decode: func(body []byte) (any, error) {
		var v T
		err := msgpack.Unmarshal(body, &v)
		return v, err
	}}
}

// Spec returns the row of o in the operation table, or the zero value if o is unknown. It
// exists for meshkv's server packages; its result is not covered by the compatibility promise.
func (o Operation) Spec() op.Spec { return op.Spec(operations[o]) }

// String returns the name of the operation, for logs and errors.
func (o Operation) String() string {
	if name := operations[o].Name; name != "" {
		return name
	}
	return fmt.Sprintf("operation %d", uint8(o))
}
