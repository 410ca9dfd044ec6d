package placement

import (
	"reflect"
	"slices"
	"testing"
	"time"
)

func TestRebalance(t *testing.T) {
	zones := map[string]string{"a": "x", "b": "x", "c": "x", "d": "y", "e": "z", "f": "y", "g": "w"}
	for _, c := range []struct {
		name string
		scenario
		uptime      time.Duration // how long the spare servers have been alive
		avoid       []string
		add, remove string
		wait        time.Duration
	}{
		{name: "moves a follower", scenario: scenario{voters: "a b c", servers: "d"}, uptime: time.Minute, add: "d", remove: "b"},
		{name: "fills the empty zone", scenario: scenario{voters: "a b d", servers: "e f"}, uptime: time.Minute, add: "e", remove: "b"},
		{name: "two zones are as even as they can be", scenario: scenario{voters: "a b d", servers: "c f"}, uptime: time.Minute},
		{name: "a single voter stays", scenario: scenario{wanted: 1, voters: "a", servers: "d e"}, uptime: time.Minute},
		{name: "the spare has just started", scenario: scenario{voters: "a b c", servers: "d"}, uptime: 10 * time.Second, wait: 20 * time.Second},
		{name: "the spare is draining", scenario: scenario{voters: "a b c", servers: "d-"}, uptime: time.Minute},
		{name: "an operator removed the spare", scenario: scenario{voters: "a b c", servers: "d"}, uptime: time.Minute, avoid: []string{"d"}},
		{name: "a voter is down", scenario: scenario{voters: "a b c", servers: "d", dead: map[string]time.Duration{"c": time.Minute}}, uptime: time.Minute, wait: 4 * time.Minute},
		{name: "four voters shrink to one per zone", scenario: scenario{wanted: 5, voters: "a b d e"}, remove: "b"},
		{name: "four voters stay if three would not survive a zone either", scenario: scenario{wanted: 5, voters: "a b d f"}},
		{name: "four voters stay while one is down", scenario: scenario{wanted: 5, voters: "a b d e", dead: map[string]time.Duration{"e": time.Minute}}, wait: 4 * time.Minute},
		{name: "four voters grow if they can", scenario: scenario{wanted: 5, voters: "a b d e", servers: "f"}, add: "f"},
		{name: "four voters in four zones stay", scenario: scenario{wanted: 5, voters: "a d e g"}},
		{name: "three voters do not grow back to four", scenario: scenario{wanted: 5, voters: "a d e", servers: "b"}, uptime: time.Minute},
		{name: "five voters keep their failure tolerance", scenario: scenario{wanted: 5, voters: "a b c d e"}},
		{name: "a command is settling", scenario: scenario{wanted: 5, voters: "a b c", servers: "d e", settle: time.Minute}, uptime: time.Minute, wait: time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			k, servers := c.keyspace(), c.registered()
			k.Avoid = c.avoid
			for i := range servers {
				servers[i].Zone = zones[servers[i].Name]
			}
			a := Policy{}.Next(noon, k, c.observation(), servers, func(name string) (bool, time.Time) {
				if alive, since := c.alive(name); !alive {
					return false, since
				}
				return true, noon.Add(-c.uptime)
			})
			var got Change
			if a.Do == Record {
				got = *a.Keyspace.Change
			}
			if !reflect.DeepEqual(got.Add, replicas(c.add)) || !slices.Equal(got.Remove, ids(c.remove)) {
				t.Errorf("change is %+v, want to add %q and remove %q", got, c.add, c.remove)
			}
			if c.wait == 0 != a.Wait.IsZero() || c.wait != 0 && !a.Wait.Equal(noon.Add(c.wait)) {
				t.Errorf("waits until %v, want %v after %v", a.Wait, c.wait, noon)
			}
		})
	}
}
