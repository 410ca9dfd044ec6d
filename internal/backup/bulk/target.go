package bulk

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/consulmount"
)

// A Target is an open keyspace to read from or write into. It may be an eventual
// keyspace that does not exist yet.
type Target struct {
	Conn     *Conn
	Keyspace client.Keyspace
	Strong   client.Strong           // nil for an eventual keyspace
	Settings client.KeyspaceSettings // as of Open; zero for a strong keyspace
	Absent   bool                    // the keyspace did not exist when it was opened
	Prefix   string                  // Keys and KeysAt yield only the keys with this prefix
	// Flagged is true for an eventual keyspace whose keys are read and written with their Consul flags.
	Flagged bool

	flags            consulmount.Flags // as of the last listing, if Flagged is true
	warnedOfCounters bool              // see WarnOfPlainCounters
}

// Open opens the named keyspace, which may be strong or eventual. It does not create a
// missing keyspace: a dry run must change nothing, and a new eventual keyspace would
// prevent restoring a strong keyspace of the same name.
func (c *Conn) Open(ctx context.Context, name string) (*Target, error) {
	t := &Target{Conn: c, Keyspace: client.NewKeyspace(c, name)}
	base, shadowed := strings.CutSuffix(name, client.EventualSuffix)
	settings, err := c.Settings(ctx, base)
	switch {
	case shadowed && errors.Is(err, client.ErrNeedsEventual):
		// If a strong keyspace has taken the name of an eventual keyspace, the old
		// eventual keyspace stays readable under that name plus a suffix. This name has
		// the suffix, so the keyspace is read-only and has no settings.
		if _, err := t.Keyspace.Info(ctx); err != nil {
			return nil, err
		}
	case shadowed && (err == nil || errors.Is(err, client.ErrNotFound)):
		return nil, fmt.Errorf("%w: there is no %s, because %s is not a strong keyspace (the suffix selects an older eventual keyspace whose name a strong keyspace has taken)", client.ErrNotFound, name, base)
	case errors.Is(err, client.ErrNeedsEventual):
		t.Strong = c.Strong(name)
	case errors.Is(err, client.ErrNotFound):
		t.Absent = true
	case err != nil:
		return nil, err
	default:
		t.Settings = settings
	}
	return t, nil
}

// OpenPrefix is like Open for the keys with the given prefix. Unlike Open, it does not require
// read permission on the whole keyspace. Without that permission, the settings are unknown
// and remain zero.
func (c *Conn) OpenPrefix(ctx context.Context, name, prefix string) (*Target, error) {
	t, err := c.Open(ctx, name)
	if err == nil {
		t.Prefix = prefix
	}
	if prefix == "" || !errors.Is(err, client.ErrDenied) {
		return t, err
	}
	t = &Target{Conn: c, Keyspace: client.NewKeyspace(c, name), Strong: c.Strong(name), Prefix: prefix}
	switch _, err := t.Revision(ctx); { // only a strong keyspace has a revision
	case errors.Is(err, client.ErrNeedsStrong):
		t.Strong = nil
	case errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining):
		t.Strong, t.Absent = nil, true
	case err != nil:
		return nil, err
	}
	return t, nil
}

// Name returns the name of the keyspace.
func (t *Target) Name() string { return t.Keyspace.Name() }

// Mode returns the mode of the keyspace.
func (t *Target) Mode() client.Mode {
	if t.Strong != nil {
		return client.ModeStrong
	}
	return client.ModeEventual
}

// Revision returns the current revision of a strong keyspace, and 0 for an eventual one. It
// needs read permission only on t.Prefix, whereas client.CallStatus needs it on all keys.
func (t *Target) Revision(ctx context.Context) (uint64, error) {
	if t.Strong == nil {
		return 0, nil
	}
	r, err := t.Strong.Txn(ctx, &client.Txn{Then: []client.TxnOp{
		{Get: &client.TxnGet{Key: t.Prefix, End: client.PrefixEnd(t.Prefix), Limit: 1, KeysOnly: true}},
	}})
	return r.Revision, err
}

// HasSettings reports whether the keyspace had non-default settings when it was opened.
func (t *Target) HasSettings() bool { return t.Settings != client.KeyspaceSettings{} }

// HasKeys reports whether the keyspace has a key with the prefix.
func (t *Target) HasKeys(ctx context.Context, prefix string) (bool, error) {
	if t.Absent && t.Strong == nil {
		return false, nil
	}
	for _, err := range t.Keyspace.List(ctx, prefix, &client.ListOptions{Limit: 1, KeysOnly: true}) {
		return err == nil, err
	}
	return false, nil
}

// Create creates the absent keyspace as spec describes.
func (t *Target) Create(ctx context.Context, spec client.KeyspaceSpec) error {
	_, err := t.Conn.Call(ctx, &client.Call{Op: client.OpCreateKeyspace, Keyspace: spec.Name, Spec: &spec})
	if err == nil && spec.Mode == client.StrongMode {
		t.Strong = t.Conn.Strong(spec.Name)
	}
	return err
}

// ChangeSettings changes the settings of an eventual keyspace. Call it after writing the
// keys, because a freeze or a limit might reject them.
func (t *Target) ChangeSettings(ctx context.Context, change *client.SettingsChange) error {
	_, err := t.Conn.Call(ctx, &client.Call{Op: client.OpSettings, Keyspace: t.Name(), Settings: change})
	return err
}

// overloadRetryDelay is the pause before retrying a write that an overloaded node rejected.
const overloadRetryDelay = 20 * time.Millisecond

// retryOverloaded calls put repeatedly while it fails with ErrOverloaded. Retrying is
// safe, because that error guarantees that the write was not applied. The retries stop
// after timeout; 0 means no limit.
func retryOverloaded(ctx context.Context, timeout time.Duration, put func() error) error {
	for start := time.Now(); ; {
		err := put()
		if err == nil || !errors.Is(err, client.ErrOverloaded) || errors.Is(err, client.ErrUnknownOutcome) || timeout > 0 && time.Since(start) > timeout {
			return err
		}
		if err := wait.Sleep(ctx, overloadRetryDelay); err != nil {
			return err
		}
	}
}
