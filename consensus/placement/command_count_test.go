package placement

import (
	"errors"
	"testing"
	"time"
)

func TestSetVoters(t *testing.T) {
	down := map[string]time.Duration{"c": time.Minute}
	for _, c := range []struct {
		name string
		scenario
		n   int
		err error
	}{
		{"five to three", scenario{wanted: 5, voters: "a b c d e"}, 3, nil},
		{"three to one, ending a settling period", scenario{voters: "a b c", settle: time.Minute}, 1, nil},
		{"three to five", scenario{voters: "a b c", servers: "d e"}, 5, nil},
		{"a voter that is down counts", scenario{voters: "a b c", dead: down}, 3, nil},
		{"a spare that is down does not", scenario{wanted: 1, voters: "a", servers: "b c", dead: down}, 3, ErrTooFewServers},
		{"nor does a draining one", scenario{voters: "a b c", servers: "d e-"}, 5, ErrTooFewServers},
		{"an even count", scenario{voters: "a b c"}, 2, ErrVoters},
	} {
		k, err := SetVoters(c.keyspace(), c.n, c.registered(), c.alive)
		if !errors.Is(err, c.err) || err == nil && (k.Voters != c.n || !k.Settle.IsZero()) {
			t.Errorf("%s: got %+v, %v; want error %v", c.name, k, err, c.err)
		}
	}
}

func TestCatalogVoters(t *testing.T) {
	log := Keyspace{Name: "_log-3-1", Shared: true, Voters: 5}
	for _, c := range []struct {
		name   string
		system Keyspace
		all    []Keyspace
		want   int
	}{
		{"bootstrapped with one server", Keyspace{Voters: 1}, nil, 3},
		{"bootstrapped with five", Keyspace{Voters: 5}, []Keyspace{{Name: "ks", Voters: 3}}, 5},
		{"own log", Keyspace{Voters: 3}, []Keyspace{{Name: "ks", Voters: 5}}, 5},
		{"shared log", Keyspace{Voters: 3}, []Keyspace{log, {Name: "ks", Voters: 3, Log: log.Name}}, 5},
		{"empty log", Keyspace{Voters: 3}, []Keyspace{log, {Name: "ks", Voters: 5, Log: log.Name, Removed: true}}, 3},
		{"set by an operator", Keyspace{Voters: 1, Pinned: true}, []Keyspace{{Name: "ks", Voters: 5}}, 1},
	} {
		if got := CatalogVoters(c.system, c.all); got != c.want {
			t.Errorf("%s: %d voters, want %d", c.name, got, c.want)
		}
	}
}
