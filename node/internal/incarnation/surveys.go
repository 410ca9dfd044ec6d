package incarnation

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
)

// This file has the sealing protocol of clusters with a member below proposalLevel.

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

// survey advances the protocol once for the given replicas, and withdraws this node's
// surveys of all others.
func (s *Sealer) survey(ctx context.Context, now time.Time, local []*replicas.Replica, members []*peers.Member) error {
	var (
		surveys map[string]map[string]keyspace.Published
		agreed  map[string]crdt.Agreement
		err     error
	)
	if len(local) > 0 {
		if surveys, agreed, err = s.readSurveys(ctx); err != nil {
			return err
		}
	}
	ids := make(map[string]bool, len(local))
	for _, r := range local {
		id := r.ID.String()
		ids[id] = true
		seals := s.surveys[id]
		if seals == nil {
			seals = &keyspace.Seals{SettleAfter: s.cfg.SealAfter, RetireAfter: s.cfg.RetireAfter}
			s.surveys[id] = seals
		}
		v := s.view(r, members)
		v.Surveys, v.Agreed = surveys[id], agreed[id]
		if err := s.execute(ctx, now, r, id, seals.Step(now, v), v); err != nil {
			delete(s.surveys, id) // start over, because the state machine assumes that its actions succeeded
			return err
		}
	}
	for id := range s.surveys {
		if !ids[id] {
			delete(s.surveys, id)
			if err := s.withdraw(ctx, id); err != nil {
				return err
			}
		}
	}
	return nil
}

// view returns the input of the sealing state machine for r. The caller must add the
// digests and the agreement that the nodes have published.
func (s *Sealer) view(r *replicas.Replica, members []*peers.Member) keyspace.SealView {
	v := keyspace.SealView{
		OwnInc: s.cfg.Env.Writing(), Decides: r.Keyspace.Chosen(),
		Members: make(map[string]crdt.Inc), Closed: make(map[crdt.Inc]bool),
	}
	// Pass false for "this node is alone", even if it has no peers now. It may have
	// seeds that it has not reached yet, or may become part of a cluster later.
	v.Own, v.OwnOK = r.Keyspace.Survey(false)
	v.OwnOK = v.OwnOK && !r.Leaving() && !r.Gone()
	for _, m := range holdersOf(r, members) {
		if m.Self {
			continue
		}
		inc := m.Inc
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

// readSurveys returns what the nodes have published about the writes of stopped nodes: each
// node's digest, by keyspace ID and node name, and the agreements that were reached, by
// keyspace ID.
func (s *Sealer) readSurveys(ctx context.Context) (map[string]map[string]keyspace.Published, map[string]crdt.Agreement, error) {
	surveys, agreed := make(map[string]map[string]keyspace.Published), make(map[string]crdt.Agreement)
	for e, err := range s.cfg.System.Seals.List(ctx, "", nil) {
		if err != nil {
			return nil, nil, err
		}
		if e.Key == absencesKey || strings.HasPrefix(e.Key, proposalsPrefix) {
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
