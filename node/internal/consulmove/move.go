// Package consulmove moves a prefix of Consul's keys from their strong keyspace to an eventual
// keyspace, and back.
//
// The prefix's fence in the strong keyspace records the phase of a move, and the work of each
// phase can be repeated. Any node can therefore continue or reverse a move that was interrupted.
// docs/design/consul-prefix.md explains the protocol.
package consulmove

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/route"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/trust"
)

// lockTTL is how long the move of a node that has died keeps other moves out.
const lockTTL = 5 * time.Second

// Config holds the dependencies of a move.
type Config struct {
	Router    *route.Dispatcher
	Replicas  *replicas.Set
	Directory *peers.Directory
	Registry  *system.Registry
	// Level is the highest protocol level that all members support.
	Level int
	// Members is the number of members that are alive, including this node.
	Members int
	// Durable is true if this node has a disk.
	Durable bool
	// Clients holds the permissions of each client of a secured cluster.
	Clients map[string]trust.Grants
}

// A move is one attempt to move a prefix. It holds the lock of the strong keyspace's fences.
type move struct {
	Config
	mount    consulmount.Mount // without State and Copied
	eventual client.Keyspace
	fence    consulmount.Fence
	fenceMod uint64 // the revision of fence; 0 if the prefix has none
}

// Run makes the eventual keyspace serve the Consul keys that have the prefix in the strong
// keyspace. If prefix is empty, it moves the keys of the eventual keyspace back.
func Run(ctx context.Context, cfg Config, eventual, strong, prefix string) error {
	m := &move{Config: cfg, eventual: client.NewKeyspace(cfg.Router, eventual)}
	m.mount = consulmount.Mount{Keyspace: eventual, Strong: strong, Prefix: prefix}
	if err := m.prepare(ctx); err != nil {
		return err
	}
	handle, err := cfg.Router.Strong(strong)
	if err != nil {
		return err
	}
	lock, err := handle.Lock(ctx, program.FenceKey, &client.LockOptions{TTL: lockTTL})
	if err != nil {
		return fmt.Errorf("lock keyspace %s for the move, which needs a quorum: %w", strong, err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockTTL)
		defer cancel()
		_ = lock.Unlock(ctx) // otherwise the lock expires
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with ctx
		select {
		case <-lock.Lost():
			cancel()
		case <-ctx.Done():
		}
	}()

	if err := m.loadFence(ctx); err != nil {
		return err
	}
	if err := m.liftRestoredFence(ctx); err != nil {
		return err
	}
	if prefix == "" {
		err = m.back(ctx)
	} else {
		err = m.over(ctx)
	}
	if err != nil && m.fenceMod != 0 && m.fence.Phase != consulmount.InEventual {
		return fmt.Errorf("the move is unfinished, and the keys under %q may be read-only until you repeat the command: %w", m.mount.Prefix, err)
	}
	return err
}

// prepare validates the request, and creates the strong keyspace if it is missing.
func (m *move) prepare(ctx context.Context) error {
	if err := errors.Join(system.CheckUserName(m.mount.Keyspace), system.CheckUserName(m.mount.Strong)); err != nil {
		return err
	}
	if m.mount.Prefix != "" {
		if err := consulmount.CheckPrefix(m.mount.Prefix); err != nil {
			return err
		}
	}
	if m.Level < protocol.ConsulPrefixes {
		return fmt.Errorf("move a Consul prefix: %w", client.ErrNotUpgraded)
	}
	_, err := m.Router.StrongCall(ctx, m.mount.Strong, &client.StrongCall{Kind: client.CallRange, Range: new(consulmount.Fences())})
	if errors.Is(err, client.ErrNoKeyspace) && m.mount.Prefix != "" {
		spec := &client.KeyspaceSpec{Name: m.mount.Strong, Mode: string(client.ModeStrong)}
		_, err = m.Router.Call(ctx, &client.Call{Op: client.OpCreateKeyspace, Keyspace: spec.Name, Spec: spec})
	}
	if err != nil {
		return fmt.Errorf("read keyspace %s for the move, which needs a quorum: %w", m.mount.Strong, err)
	}
	return nil
}

// loadFence finds the fence of the eventual keyspace, and rejects a prefix that conflicts with a
// fence. For a move back, it sets the prefix.
func (m *move) loadFence(ctx context.Context) error {
	entries, err := m.scan(ctx, consulmount.Fences())
	if err != nil {
		return err
	}
	wanted := m.mount.Prefix
	for _, e := range entries {
		prefix, isFence := program.FencedPrefix(e.Key, e.LockIndex)
		if !isFence {
			if wanted != "" && e.Key == m.fenceKey() {
				return fmt.Errorf("%w: the move needs the name of the key %s/%s; delete that key", client.ErrConflict, m.mount.Strong, e.Key)
			}
			continue
		}
		f, err := consulmount.ParseFence(&e)
		overlaps := wanted != "" && consulmount.Overlaps(prefix, wanted)
		switch own := f.Keyspace == m.mount.Keyspace; {
		case err != nil && overlaps:
			return err
		case own && (wanted == "" || wanted == prefix):
			m.mount.Prefix, m.fence, m.fenceMod = prefix, f, e.Mod
		case own, overlaps:
			return errTaken(f.Keyspace, m.mount.Strong, prefix)
		}
	}
	return nil
}

// liftRestoredFence removes a fence that a restore by version 0.5 has put over the current keys. A
// move empties the prefix when it enters the phase InEventual, so its own fence never has keys
// behind it then. Continuing from the restored fence would delete them.
func (m *move) liftRestoredFence(ctx context.Context) error {
	if m.fence.Phase != consulmount.InEventual {
		return nil
	}
	mount, err := m.Replicas.Mount(ctx, m.mount.Keyspace)
	if err != nil || mount.Routes() {
		return err
	}
	entries, err := m.scan(ctx, client.TxnGet{Key: m.mount.Prefix, End: client.PrefixEnd(m.mount.Prefix), KeysOnly: true})
	if err != nil || len(entries) == 0 {
		return err
	}
	if err := m.lift(ctx); err != nil {
		return err
	}
	m.fence = consulmount.Fence{}
	return nil
}

func errTaken(eventual, strong, prefix string) error {
	return fmt.Errorf("%w: keyspace %s serves the prefix %q of the keyspace %s; a keyspace serves one prefix, and prefixes cannot overlap, so move that prefix back first",
		client.ErrConflict, eventual, prefix, strong)
}

// scan reads a range of the strong keyspace at one revision.
func (m *move) scan(ctx context.Context, span client.TxnGet) (entries []client.StrongEntry, err error) {
	for {
		reply, err := m.Router.StrongCall(ctx, m.mount.Strong, &client.StrongCall{Kind: client.CallRange, Range: &span})
		if err != nil {
			return nil, fmt.Errorf("read keyspace %s: %w", m.mount.Strong, err)
		}
		page := &reply.Txn.Results[0]
		if entries = append(entries, page.Entries...); !page.More {
			return entries, nil
		}
		if span.Key = entries[len(entries)-1].Key + "\x00"; span.Revision == 0 {
			span.Revision = reply.Revision
		}
	}
}

// commit writes the fence f and executes steps behind it, unless another move has changed the fence.
func (m *move) commit(ctx context.Context, f consulmount.Fence, steps ...program.Step) error {
	p := &program.Program{Steps: append([]program.Step{m.setFence(f)}, steps...)}
	reply, err := m.Router.StrongCall(ctx, m.mount.Strong, &client.StrongCall{Kind: client.CallProgram, Program: p})
	switch {
	case err != nil:
		return fmt.Errorf("write to keyspace %s: %w", m.mount.Strong, err)
	case reply.Outcome.Aborted:
		return fmt.Errorf("%w: another command is moving the prefix; repeat this one when that has finished", client.ErrConflict)
	}
	m.fence, m.fenceMod = f, reply.Revision
	return nil
}

// setFence returns the step that writes f, and aborts its program if the fence has changed.
func (m *move) setFence(f consulmount.Fence) program.Step {
	f.Keyspace = m.mount.Keyspace
	value, _ := json.Marshal(f) // a Fence always marshals
	return program.Step{Op: program.OpSet, Key: m.fenceKey(), Value: value, LockIndex: program.FenceMark, If: program.IfMod, Mod: m.fenceMod, Must: true}
}

func (m *move) fenceKey() string { return program.FenceKey + m.mount.Prefix }

// lift removes the fence, so that the strong keyspace accepts writes to the prefix.
func (m *move) lift(ctx context.Context) error {
	err := m.commit(ctx, m.fence, program.Step{Op: program.OpDelete, Key: m.fenceKey()})
	if err == nil {
		m.fenceMod = 0
	}
	return err
}

// deleteStrongKeys returns the step that empties the prefix in the strong keyspace.
func (m *move) deleteStrongKeys() program.Step {
	return program.Step{Op: program.OpDelete, Key: m.mount.Prefix, End: client.PrefixEnd(m.mount.Prefix)}
}

// publish gossips the mount, and returns when it would survive the loss of this node.
func (m *move) publish(ctx context.Context, state consulmount.State, copied client.Token) error {
	mount := m.mount
	mount.State, mount.Copied = state, copied
	return m.Replicas.SetMount(ctx, mount, &client.PutOptions{Durable: m.Durable, Acks: twoOf(m.Members)})
}

// twoOf returns the write concern that keeps a write if one of the replicas is lost.
func twoOf(replicas int) client.AckPolicy { return client.AckPolicy(min(2, replicas)) }

func (m *move) setFrozen(ctx context.Context, frozen bool) error {
	_, err := m.Replicas.ChangeSettings(ctx, m.mount.Keyspace, &client.SettingsChange{Frozen: &frozen})
	return err
}

// write applies changes to the eventual keyspace, even if that is frozen. It returns the writes.
func (m *move) write(ctx context.Context, changes []client.Change, acks client.AckPolicy) (written crdt.Dots, err error) {
	for _, batch := range consulmount.Batches(changes) {
		if err := ctx.Err(); err != nil { // a local Update ignores ctx, and the lock may be lost
			return nil, err
		}
		v, err := m.eventual.Update(ctx, batch, &client.UpdateOptions{Override: true, Durable: m.Durable, Acks: acks})
		if err != nil {
			return nil, fmt.Errorf("write to keyspace %s: %w", m.mount.Keyspace, err)
		}
		if !v.IsZero() {
			written = written.Union(crdt.Dots{{Inc: crdt.Inc(v.Inc), Lo: 1, Hi: v.Seq}})
		}
	}
	return written, nil
}

// replicate is like write, but returns when the changes would survive the loss of a replica.
func (m *move) replicate(ctx context.Context, changes []client.Change) (crdt.Dots, error) {
	info, err := m.eventual.Info(ctx)
	if err != nil {
		return nil, err
	}
	return m.write(ctx, changes, twoOf(len(info.Members)))
}

// readEventual returns the Consul keys of the eventual keyspace. It returns the entries that are no
// plain, permanent values separately.
func (m *move) readEventual(ctx context.Context) (pairs []consulmount.Pair, special []string, err error) {
	for e, err := range m.eventual.List(ctx, "", nil) {
		if err != nil {
			return nil, nil, fmt.Errorf("read keyspace %s: %w", m.mount.Keyspace, err)
		}
		switch p, ok := m.mount.Pair(&e); {
		case !ok:
		case e.Type != client.TypeRegister || e.Ephemeral || !e.Expires.IsZero():
			special = append(special, p.Key)
		default:
			pairs = append(pairs, p)
		}
	}
	return pairs, special, m.mount.ReadFlags(ctx, m.eventual, pairs)
}

// refusal returns the error for a key that keeps the prefix from moving.
func refusal(key, format string, args ...any) error {
	return fmt.Errorf("%w: cannot move the Consul key %q: %s", client.ErrConflict, key, fmt.Sprintf(format, args...))
}
