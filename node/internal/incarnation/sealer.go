package incarnation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
)

// sealInterval is how often the sealing protocol takes a step. Each step publishes a
// digest of the replica's writes from stopped nodes, so that digest can be stale for up
// to this long. A stale digest is harmless: before a node applies an agreement that was
// based on the digests, it checks the agreement against its own replica.
const sealInterval = 8 * pulse.Beat

// A surveyRecord is the stored form of a [keyspace.Published]: one node's digest of the
// writes that it has from stopped nodes.
type surveyRecord struct {
	Inc    hex64 `json:"inc"`
	Digest hex64 `json:"digest"`
	Floor  hex64 `json:"floor"`
}

// An agreementRecord is the stored form of a [crdt.Agreement], which records that all
// replicas have the same writes from stopped nodes.
type agreementRecord struct {
	Digest  hex64 `json:"digest"`
	Horizon hex64 `json:"horizon"`
}

// A hex64 is encoded as a hex string, because JSON numbers cannot portably hold 64 bits.
type hex64 uint64

// MarshalText implements encoding.TextMarshaler.
func (r hex64) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%016x", uint64(r)), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *hex64) UnmarshalText(b []byte) error {
	u, err := strconv.ParseUint(string(b), 16, 64)
	*r = hex64(u)
	return err
}

// SealerConfig holds the settings and dependencies of a [Sealer].
type SealerConfig struct {
	Name    string // this node's name
	Secured bool   // whether the cluster is secured
	// SealAfter is how long a replica's set of writes from stopped nodes must stay
	// unchanged before this node publishes a digest of that set (a survey).
	SealAfter time.Duration
	// RetireAfter is the age at which an incarnation is forgotten, provided that all
	// replicas agree on its writes (it is sealed) and none of its values remain.
	RetireAfter time.Duration
	// ReapAfter is how long an incarnation may be absent before it is closed.
	ReapAfter time.Duration

	Env          *keyspace.Env
	System       system.Keyspaces
	Replicas     *replicas.Set
	Directory    *peers.Directory
	Incarnations *Manager
	Mesh         *mesh.Mesh
	Drops        *report.Drops
	Logger       *slog.Logger

	// Now reads the node's wall clock.
	Now func() time.Time
	// Draining reports whether the node is leaving or stopping.
	Draining func() bool
}

// A Sealer runs the sealing protocol for all local replicas. Its state belongs to the
// goroutine that calls Run.
type Sealer struct {
	cfg   SealerConfig
	byID  map[string]*keyspace.Seals // the protocol state of each replica, by keyspace ID
	swept time.Time                  // when sweep last ran
}

// NewSealer returns a sealer.
func NewSealer(cfg SealerConfig) *Sealer {
	return &Sealer{cfg: cfg, byID: make(map[string]*keyspace.Seals)}
}

// Run periodically garbage-collects the incarnations of stopped nodes, until ctx is
// done or the node starts to leave or stop.
func (s *Sealer) Run(ctx context.Context) {
	orphaned, orphansChecked, absent := make(orphans), s.cfg.Now(), absences{cfg: &s.cfg}
	for wait.Sleep(ctx, pulse.Until(time.Now(), min(sealInterval, s.cfg.SealAfter))) == nil && !s.cfg.Draining() {
		now := s.cfg.Now()
		if now.Sub(orphansChecked) >= min(orphanCheckInterval, s.cfg.ReapAfter/4) {
			orphansChecked = now
			s.closeOrphans(now, orphaned)
		}
		if err := absent.step(ctx, now); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Debug("failed to check how long the failed members have been absent; will retry", "err", err)
		}
		if err := s.step(ctx, now); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Debug("failed to agree with other members on the final writes of stopped nodes, which is needed to garbage-collect their metadata; will retry", "err", err)
		}
	}
}

// step advances the protocol once for every local replica.
func (s *Sealer) step(ctx context.Context, now time.Time) error {
	surveys, agreed, err := s.read(ctx)
	if err != nil {
		return err
	}
	members := s.cfg.Mesh.Members()
	local := s.cfg.Replicas.All()
	ids := make(map[string]bool, len(local))
	for _, r := range local {
		id := r.ID.String()
		ids[id] = true
		seals := s.byID[id]
		if seals == nil {
			seals = &keyspace.Seals{SettleAfter: s.cfg.SealAfter, RetireAfter: s.cfg.RetireAfter}
			s.byID[id] = seals
		}
		v := s.view(r, members)
		v.Surveys, v.Agreed = surveys[id], agreed[id]
		if err := s.execute(ctx, now, r, id, seals.Step(now, v), v); err != nil {
			delete(s.byID, id) // start over, because the state machine assumes that its actions succeeded
			return err
		}
	}
	for id := range s.byID {
		if !ids[id] { // the replica was dropped
			delete(s.byID, id)
			if err := s.withdraw(ctx, id); err != nil {
				return err
			}
		}
	}
	if now.Sub(s.swept) > time.Minute {
		s.swept = now
		return s.sweep(ctx, agreed)
	}
	return nil
}

// view returns the input of the sealing state machine for r. The caller must add the
// digests and the agreement that the nodes have published.
func (s *Sealer) view(r *replicas.Replica, members []mesh.Member) keyspace.SealView {
	v := keyspace.SealView{
		OwnInc: s.cfg.Env.Writing(), Decides: r.Keyspace.Chosen(),
		Members: make(map[string]crdt.Inc), Closed: make(map[crdt.Inc]bool),
	}
	// Pass false for "this node is alone", even if it has no peers now. It may have
	// seeds that it has not reached yet, or may become part of a cluster later.
	v.Own, v.OwnOK = r.Keyspace.Survey(false)
	v.OwnOK = v.OwnOK && !r.Leaving() && !r.Gone()
	for _, m := range members {
		if m.Name == s.cfg.Name || m.Inc == 0 || m.Status == mesh.StatusLeft || !s.cfg.Directory.MayHold(r.ID.Name, m.Name) {
			continue
		}
		inc := crdt.Inc(m.Inc)
		v.Members[m.Name] = inc
		if s.cfg.Env.Owners.Get(inc).State == crdt.OwnerClosed {
			v.Closed[inc] = true
		}
	}
	return v
}

// execute performs the actions that the state machine has returned for r.
func (s *Sealer) execute(ctx context.Context, now time.Time, r *replicas.Replica, id string, out keyspace.SealStep, v keyspace.SealView) error {
	if out.Withdraw {
		if err := s.withdraw(ctx, id); err != nil {
			return err
		}
	}
	if out.Publish {
		survey := surveyRecord{Inc: hex64(v.OwnInc), Digest: hex64(out.Survey.Digest), Floor: hex64(out.Survey.Floor)}
		if err := system.PutJSON(ctx, s.cfg.System.Seals, s.surveyKey(id), survey, &client.PutOptions{Ephemeral: true}); err != nil {
			return fmt.Errorf("publish this node's digest of the writes of stopped nodes: %w", err)
		}
	}
	if out.Record {
		agreement := agreementRecord{Digest: hex64(out.Agreed.Digest), Horizon: hex64(out.Agreed.Horizon)}
		if err := system.PutJSON(ctx, s.cfg.System.Seals, id, agreement, nil); err != nil {
			return fmt.Errorf("record the members' agreement on the writes of stopped nodes: %w", err)
		}
	}
	if out.Apply && r.Keyspace.Agree(now, v.Agreed) {
		s.cfg.Logger.Info("sealed closed incarnations: all replicas agree on the final writes of stopped nodes", "keyspace", r.ID.Name, "horizon", v.Agreed.Horizon)
	}
	return nil
}

// surveyKey returns the key under which this node publishes its survey (its digest of
// the writes of stopped nodes) for the keyspace with the given ID.
func (s *Sealer) surveyKey(id string) string { return id + "/" + s.cfg.Name }

// withdraw deletes the digest that this node has published for the keyspace with the
// given ID.
func (s *Sealer) withdraw(ctx context.Context, id string) error {
	if _, err := s.cfg.System.Seals.Delete(ctx, s.surveyKey(id), nil); err != nil {
		return fmt.Errorf("withdraw this node's digest of the writes of stopped nodes: %w", err)
	}
	return nil
}

// read returns what the nodes have published about the writes of stopped nodes: each
// node's digest, by keyspace ID and node name, and the agreements that were reached, by
// keyspace ID.
func (s *Sealer) read(ctx context.Context) (map[string]map[string]keyspace.Published, map[string]crdt.Agreement, error) {
	surveys, agreed := make(map[string]map[string]keyspace.Published), make(map[string]crdt.Agreement)
	for e, err := range s.cfg.System.Seals.List(ctx, "", nil) {
		if err != nil {
			return nil, nil, err
		}
		if e.Key == absencesKey {
			continue
		}
		id, node, survey := strings.Cut(e.Key, "/")
		if !survey {
			var a agreementRecord
			if err := json.Unmarshal(e.Value, &a); err != nil {
				s.cfg.Drops.Add("seal_malformed")
				continue
			}
			agreed[id] = crdt.Agreement{Digest: uint64(a.Digest), Horizon: crdt.Inc(a.Horizon)}
			continue
		}
		var r surveyRecord
		if err := json.Unmarshal(e.Value, &r); err != nil {
			s.cfg.Drops.Add("seal_malformed")
			continue
		}
		if surveys[id] == nil {
			surveys[id] = make(map[string]keyspace.Published)
		}
		surveys[id][node] = keyspace.Published{Inc: crdt.Inc(r.Inc), Survey: crdt.Survey{Digest: uint64(r.Digest), Floor: crdt.Inc(r.Floor)}}
	}
	return surveys, agreed, nil
}

// sweep deletes the published garbage collection state (the agreements) of removed
// keyspaces. Only one designated node of the cluster does so.
func (s *Sealer) sweep(ctx context.Context, agreed map[string]crdt.Agreement) error {
	ks := s.cfg.System.Seals
	if !ks.Chosen() {
		return nil
	}
	var obsolete []string
	for text := range agreed {
		id, err := system.ParseID(text)
		if err != nil || holdings.IsSystem(id.Name) {
			continue
		}
		if l, exists := s.cfg.Replicas.Life(id.Name); l.Generation > id.Gen || l.Generation == id.Gen && !exists && l.Removed {
			obsolete = append(obsolete, text)
		}
	}
	slices.Sort(obsolete)
	for _, key := range obsolete {
		if _, err := ks.Delete(ctx, key, nil); err != nil && !errors.Is(err, client.ErrNotFound) {
			return fmt.Errorf("delete the garbage collection state of a removed keyspace: %w", err)
		}
	}
	return nil
}
