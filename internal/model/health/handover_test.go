package health

import "testing"

func TestPendingHandover(t *testing.T) {
	for name, c := range map[string]struct {
		edit    func(*Facts, *Group)
		pending bool
	}{
		"spare":        {func(*Facts, *Group) {}, false},
		"unregistered": {func(f *Facts, _ *Group) { f.Servers[3].Registered = false }, true},
		"change":       {func(_ *Facts, g *Group) { g.Change = "adjusting" }, true},
		"draining":     {func(f *Facts, _ *Group) { f.Servers[0].Draining = true }, true},
		"failed voter": {func(_ *Facts, g *Group) { g.Replicas[0].State = Unreachable }, false},
		"can grow":     {func(_ *Facts, g *Group) { g.Replicas = g.Replicas[:2] }, true},
		"cannot grow":  {func(_ *Facts, g *Group) { g.Wanted = 5 }, false},
		"already lost": {func(_ *Facts, g *Group) {
			g.Change, g.Replicas = "adjusting", []Replica{{Server: "a", Voter: true, State: Unreachable}}
		}, false},
	} {
		f := Facts{Groups: []Group{{Name: SystemGroup, Wanted: 3}}}
		for _, s := range []string{"a", "b", "c", "new"} {
			f.Servers = append(f.Servers, Server{Name: s, Up: true, Registered: true})
			if s != "new" {
				f.Groups[0].Replicas = append(f.Groups[0].Replicas, Replica{Server: s, Voter: true, State: Healthy})
			}
		}
		c.edit(&f, &f.Groups[0])
		if got := f.PendingHandover("new"); (got != "") != c.pending {
			t.Errorf("%s: got %q, want pending: %v", name, got, c.pending)
		}
	}
}
