package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
)

// BackupOptions configure [Node.Backup]. A nil pointer and zero fields select the defaults.
type BackupOptions struct {
	// Keyspaces selects the keyspaces to save. By default, the backup has all
	// keyspaces, plus the cluster's revocations and permissions (its security records).
	Keyspaces []string
	// AllowStale lets the backup proceed when a strong keyspace has no quorum. The
	// keyspace is then read from a single replica, which may lack recent writes.
	AllowStale bool
	// Timeout limits each request, not the whole backup. Default 10s.
	Timeout time.Duration
}

// A RestorePolicy decides what [Node.Restore] does with a keyspace that already has keys.
type RestorePolicy string

// The policies. With the zero RestorePolicy, Restore changes nothing and returns [client.ErrConflict].
const (
	WinsBackup  RestorePolicy = backup.WinsBackup  // overwrite the keys that are in the backup
	WinsMissing RestorePolicy = backup.WinsMissing // add only the keys that are missing
	WinsPresent RestorePolicy = backup.WinsPresent // skip the keyspace
)

// RestoreOptions configure [Node.Restore]. A nil pointer and zero fields select the defaults.
type RestoreOptions struct {
	// Keyspaces selects the keyspaces to restore. By default, all keyspaces are
	// restored, plus the revocations and permissions in the backup.
	Keyspaces []string
	// As restores the single keyspace in Keyspaces under this name.
	As string
	// Wins decides what happens to a keyspace that already has keys. Without it,
	// restoring into such a keyspace fails.
	Wins RestorePolicy
	// Exact, with WinsBackup, also deletes keys that are not in the backup.
	Exact bool
	// DryRun only reports what would change.
	DryRun bool
	// Floor is a lower bound for the counters of restored strong keyspaces: their new
	// revisions, fencing tokens and session IDs will be greater than Floor. Default:
	// the server's time in microseconds.
	Floor uint64
	// NoEpoch leaves the revisions, fencing tokens and session IDs as they are, instead
	// of raising them above Floor. A new cluster will then reissue revisions and
	// fencing tokens that the old cluster has used.
	NoEpoch bool
	// NoSecurity skips revocations and permissions.
	NoSecurity bool
	// NXKeys makes [Node.RestoreKeyspace] include the keys that Redis's SET NX has written with a TTL,
	// which may be locks.
	NXKeys bool
	// LateWrites makes [Node.RestoreKeyspace] only complete an earlier call, with the writes of the nodes
	// that were unreachable then.
	LateWrites bool
	// Timeout limits each request, not the whole restore. Default 10s.
	Timeout time.Duration
}

// A BackupReport describes the result of [Node.Backup] or [Node.Restore].
type BackupReport struct {
	Keyspaces []KeyspaceReport
	Keys      int               // total number of keys in Keyspaces
	Missing   map[string]string // the keyspaces that were not saved or restored, and why
	// Warnings lists what may be incomplete, such as unreachable members that could have
	// further keyspaces. Log them.
	Warnings []string

	SecurityRecords int                      // number of revocations and permission records that Backup wrote
	Security        *client.RestoredSecurity // the revocations and permissions that Restore applied; nil if none
}

// A KeyspaceReport is the part of a [BackupReport] about one keyspace.
type KeyspaceReport struct {
	Name      string
	Mode      client.Mode
	Keys      int // number of keys in the backup
	Ephemeral int // values that Backup skipped because they are bound to a node or lease session

	// These fields are set only for strong keyspaces.
	Pools, Blocks int    // allocation pools, and their allocated blocks
	BlocksInUse   int    // blocks that were not restored, because they overlap another allocation
	PoolsUnknown  bool   // Backup could not list the pools
	Stale         bool   // the keyspace was saved without a quorum; see BackupOptions.AllowStale
	Floor         uint64 // revisions and fencing tokens continue above this number after Restore

	// These fields are set only by Restore.
	Put, Deleted int
	Kept         int // existing keys that were left unchanged
	Equal        int // keys that already matched the backup
	Expired      int // values that were skipped because they had expired
}

// Backup writes a backup of the cluster to w, in the format of "meshkv backup". It holds a
// point-in-time snapshot of each keyspace with its settings and allocation pools, and the
// revocations and permissions of a secured cluster. It omits ephemeral keys, lease sessions,
// locks, the losing values of concurrent writes and the CA's private key.
//
// If only some keyspaces are unavailable, Backup writes a valid backup of the others, and
// returns both a report and an error. After any other error the report is nil, and the output
// is unusable. To replace an earlier backup, write to a temporary file, sync it and rename it.
func (n *Node) Backup(ctx context.Context, w io.Writer, o *BackupOptions) (*BackupReport, error) {
	if w == nil {
		return nil, fmt.Errorf("backup: %w: the writer is nil", client.ErrBadRequest)
	}
	if o == nil {
		o = new(BackupOptions)
	}
	return n.runBulk(o.Timeout, func(c *bulk.Conn) (*backup.Report, error) {
		return backup.Save(ctx, c, backup.Output{Path: "the writer", Writer: w}, backup.SaveOptions{
			Keyspaces: o.Keyspaces, AllowStale: o.AllowStale, Version: Version(), Names: backupNames,
		})
	})
}

// Restore reads a backup from r and writes it into a new or an existing cluster, creating
// keyspaces as needed. To restore security records, this node must be a server.
//
// Restore copies r to a temporary file, and verifies the whole backup before it changes
// anything. If it is interrupted after that, call it again with [WinsBackup].
func (n *Node) Restore(ctx context.Context, r io.Reader, o *RestoreOptions) (*BackupReport, error) {
	if r == nil {
		return nil, fmt.Errorf("restore: %w: the reader is nil", client.ErrBadRequest)
	}
	if o == nil {
		o = new(RestoreOptions)
	}
	return n.runBulk(o.Timeout, func(c *bulk.Conn) (*backup.Report, error) {
		restore, err := backup.OpenRestore(bulk.Input{Path: "the input", Reader: r}, o.internal())
		if err != nil {
			return nil, err
		}
		defer restore.Close()
		return restore.Run(ctx, c)
	})
}

func (o *RestoreOptions) internal() backup.RestoreOptions {
	return backup.RestoreOptions{
		Keyspaces: o.Keyspaces, As: o.As, Wins: string(o.Wins), Exact: o.Exact, DryRun: o.DryRun,
		Floor: o.Floor, NoEpoch: o.NoEpoch, NoSecurity: o.NoSecurity, Names: restoreNames,
	}
}

// The messages of Backup and Restore name the fields of their options.
var (
	backupNames  = backup.OptionNames{Keyspaces: "BackupOptions.Keyspaces", AllowStale: "BackupOptions.AllowStale"}
	restoreNames = backup.OptionNames{
		Keyspaces:   "RestoreOptions.Keyspaces",
		As:          "RestoreOptions.As",
		Wins:        "RestoreOptions.Wins",
		Exact:       "RestoreOptions.Exact",
		Floor:       "RestoreOptions.Floor",
		NoEpoch:     "RestoreOptions.NoEpoch",
		NoSecurity:  "RestoreOptions.NoSecurity",
		WinsBackup:  "RestoreOptions.Wins = WinsBackup",
		WinsChoices: "WinsBackup, WinsMissing or WinsPresent in RestoreOptions.Wins",
		Resume:      "RestoreOptions.Wins = WinsBackup",
	}
)

// defaultBulkTimeout is the default of BackupOptions.Timeout and RestoreOptions.Timeout.
const defaultBulkTimeout = 10 * time.Second

// A timeoutCaller gives each call its own deadline. Watches have none.
type timeoutCaller struct {
	client.Caller
	timeout time.Duration
}

func (c timeoutCaller) Call(ctx context.Context, call *client.Call) (client.Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.Caller.Call(ctx, call)
}

// runBulk executes op on this node with all permissions, and converts its report and error
// to the public form. Where the node's own errors name CLI flags, it substitutes the fields
// of Config.
func (n *Node) runBulk(timeout time.Duration, op func(*bulk.Conn) (*backup.Report, error)) (*BackupReport, error) {
	if timeout <= 0 {
		timeout = defaultBulkTimeout
	}
	var messages strings.Builder
	result, err := op(&bulk.Conn{Caller: timeoutCaller{n.serve.local, timeout}, Reporter: bulk.Reporter{Messages: &messages}, RetryTimeout: timeout})
	if _, ok := errors.AsType[*usererr.UsageError](err); ok {
		err = fmt.Errorf("%w: %w", client.ErrBadRequest, err)
	}
	if result == nil {
		return nil, setting.RemoteForGo(err)
	}
	report := &BackupReport{Keys: result.Keys, SecurityRecords: result.SecurityRecords, Security: result.Security}
	for _, k := range result.Keyspaces {
		report.Keyspaces = append(report.Keyspaces, KeyspaceReport{
			Name: k.Name, Mode: client.Mode(k.Mode), Keys: k.Keys, Ephemeral: k.Bound,
			Pools: k.Pools, Blocks: k.Blocks, BlocksInUse: k.BlocksInUse, PoolsUnknown: k.PoolsUnknown, Stale: k.Stale, Floor: k.Floor,
			Put: k.Put, Deleted: k.Deleted, Kept: k.Kept, Equal: k.Equal, Expired: k.Expired,
		})
	}
	for _, m := range result.Missing {
		if report.Missing == nil {
			report.Missing = make(map[string]string)
		}
		report.Missing[m.Name] = setting.TextForGo(m.Reason)
	}
	for line := range strings.Lines(messages.String()) {
		report.Warnings = append(report.Warnings, setting.TextForGo(strings.TrimPrefix(strings.TrimSpace(line), "warning: ")))
	}
	return report, setting.RemoteForGo(err)
}
