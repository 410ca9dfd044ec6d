package consulmove

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/program"
)

const (
	// pollInterval and maxPolls bound the wait for the replicas to agree.
	pollInterval, maxPolls = 100 * time.Millisecond, 600
	// maxBatchBytes limits one write to the strong keyspace, where each key counts stepBytes more
	// than its name and value.
	maxBatchBytes, stepBytes = 512 << 10, 128
)

// back moves the prefix to the strong keyspace. The eventual keyspace stays frozen, which fences
// it against the agents that have not heard of the move.
func (m *move) back(ctx context.Context) error {
	old, err := m.Replicas.Mount(ctx, m.mount.Keyspace)
	switch {
	case err != nil:
		return err
	case m.fenceMod == 0 && old.Routes():
		return fmt.Errorf("%w: keyspace %s serves the prefix %q of the keyspace %s, but keyspace %s has no record of that; name the right keyspace, or move the prefix over again first",
			client.ErrConflict, old.Keyspace, old.Prefix, old.Strong, m.mount.Strong)
	case m.fenceMod == 0:
		return nil
	case m.fence.Phase == consulmount.Both:
		if err := m.activate(ctx); err != nil {
			return err
		}
	}
	if m.fence.Phase == consulmount.InEventual {
		if err := m.startCollecting(ctx); err != nil {
			return err
		}
	}
	if m.fence.Phase == consulmount.Collecting {
		if err := m.collect(ctx); err != nil {
			return err
		}
	}
	return m.abandon(ctx)
}

// abandon makes the strong keyspace, which has all keys, serve the prefix.
func (m *move) abandon(ctx context.Context) (err error) {
	if m.fence.Replace {
		err = m.publish(ctx, consulmount.Returned, "")
	}
	if err == nil {
		err = m.deleteCopies(ctx)
	}
	if err != nil {
		return err
	}
	return m.lift(ctx)
}

// deleteCopies deletes the keys that an unfinished move has added to the eventual keyspace. It
// waits for no other replica: a copy that survives keeps its mark, so the next move replaces it.
func (m *move) deleteCopies(ctx context.Context) error {
	copies, err := m.mount.ReadCopies(ctx, m.eventual)
	if err != nil || copies.Empty() {
		return err
	}
	pairs, _, err := m.readEventual(ctx)
	if err != nil {
		return err
	}
	var changes []client.Change
	for _, p := range pairs {
		if copies.Has(&p) {
			changes = append(changes, m.mount.Delete(p.Key)...)
		}
	}
	_, err = m.write(ctx, append(changes, copies.Forget()...), 0)
	return err
}

// startCollecting enters the phase Collecting, if the keys can move and every replica answers.
func (m *move) startCollecting(ctx context.Context) error {
	infos, err := m.askReplicas(ctx)
	if err != nil {
		return err
	}
	if _, err := m.planReturn(ctx); err != nil {
		return err
	}
	return m.commit(ctx, consulmount.Fence{Phase: consulmount.Collecting, Thaw: m.fence.Thaw || !infos[0].Settings.Frozen})
}

// collect freezes the eventual keyspace, copies its final keys, and enters the phase InStrong.
func (m *move) collect(ctx context.Context) error {
	old, err := m.Replicas.Mount(ctx, m.mount.Keyspace)
	if err != nil {
		return err
	}
	if err := m.publish(ctx, consulmount.Returning, old.Copied); err != nil {
		return err
	}
	if err := m.setFrozen(ctx, true); err != nil {
		return err
	}
	if err := m.awaitFinalKeys(ctx); err != nil {
		return err
	}
	steps, err := m.planReturn(ctx)
	if errors.Is(err, client.ErrConflict) { // a key has changed since startCollecting
		return errors.Join(err, m.activate(ctx))
	} else if err != nil {
		return err
	}
	batch, size := []program.Step{m.deleteStrongKeys()}, 0 // an earlier run may have left keys
	for _, s := range steps {
		if size += len(s.Key) + len(s.Value) + stepBytes; size > maxBatchBytes {
			if err := m.commit(ctx, m.fence, batch...); err != nil {
				return err
			}
			batch, size = nil, 0
		}
		batch = append(batch, s)
	}
	return m.commit(ctx, consulmount.Fence{Phase: consulmount.InStrong, Replace: true, Thaw: true}, batch...)
}

// planReturn returns the steps that write the keys to the strong keyspace. The error matches
// client.ErrConflict if a key cannot move.
func (m *move) planReturn(ctx context.Context) (steps []program.Step, err error) {
	if err := m.checkPermissions(false); err != nil {
		return nil, err
	}
	pairs, special, err := m.readEventual(ctx)
	if err != nil {
		return nil, err
	}
	if len(special) > 0 {
		return nil, refusal(special[0], "%s/%s is ephemeral, has a TTL, or is no plain value; delete it", m.mount.Keyspace, m.mount.Stored(special[0]))
	}
	for _, p := range pairs {
		steps = append(steps, program.Step{Op: program.OpSet, Key: p.Key, Value: p.Value, Flags: p.Flags})
	}
	return steps, nil
}

// awaitFinalKeys waits until every replica is frozen and has the same contents. It requires that
// twice in a row, because a replica may report a digest from just before it froze.
func (m *move) awaitFinalKeys(ctx context.Context) error {
	agreed := 0
	for range maxPolls {
		infos, err := m.askReplicas(ctx)
		if err != nil {
			return err
		}
		if agreed++; slices.ContainsFunc(infos, func(info client.KeyspaceInfo) bool {
			return !info.Settings.Frozen || info.Digest != infos[0].Digest || !slices.Equal(info.Members, infos[0].Members)
		}) {
			agreed = 0
		}
		if agreed == 2 {
			return nil
		}
		if wait.Sleep(ctx, pollInterval) != nil {
			break
		}
	}
	return fmt.Errorf("%w: the replicas of keyspace %s still differ; check 'meshkv doctor'", client.ErrUnavailable, m.mount.Keyspace)
}

// askReplicas describes every replica of the eventual keyspace. There is at least one.
func (m *move) askReplicas(ctx context.Context) (infos []client.KeyspaceInfo, err error) {
	known, err := m.eventual.Info(ctx)
	if err != nil {
		return nil, err
	}
	infos = append(infos, known)
	names := slices.Clone(known.Members)
	for _, holder := range m.Directory.View().PossibleHolders(m.mount.Keyspace) { // known.Members omits the failed ones
		names = append(names, holder.Name)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		reply, err := m.Router.Call(ctx, &client.Call{Op: client.OpInfo, Keyspace: m.mount.Keyspace, Member: name})
		if err != nil {
			return nil, fmt.Errorf("%w: member %s may have writes to keyspace %s that no other member has, and does not answer (%v); start it. %s",
				client.ErrUnavailable, name, m.mount.Keyspace, err, problem.RemovalAdvice(name))
		}
		infos = append(infos, reply.Document.(client.KeyspaceInfo))
	}
	return infos, nil
}
