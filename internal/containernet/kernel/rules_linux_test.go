package kernel

import (
	"slices"
	"testing"
)

func TestRepairs(t *testing.T) {
	c := chain{"FORWARD", []string{"-i a -j ACCEPT"}}
	const own, jump, user, other = "-N MESHKV-FORWARD\n-A MESHKV-FORWARD -i a -j ACCEPT\n", "-A FORWARD -j MESHKV-FORWARD\n", "-A FORWARD -j DOCKER-USER\n", "-A FORWARD -j DOCKER\n"
	const del, first, second = "-D FORWARD -j MESHKV-FORWARD", "-I FORWARD 1 -j MESHKV-FORWARD", "-I FORWARD 2 -j MESHKV-FORWARD"
	fill := []string{":MESHKV-FORWARD - [0:0]", "-A MESHKV-FORWARD -i a -j ACCEPT"}
	for name, test := range map[string]struct {
		listing string
		want    []string
	}{
		"missing":              {"-P FORWARD DROP\n", append(fill, first)},
		"in place":             {own + jump + other, nil},
		"after DOCKER-USER":    {own + user + jump + other, nil},
		"before DOCKER-USER":   {own + jump + user, []string{del, second}},
		"after Docker's rules": {own + user + other + jump, []string{del, second}},
		"jump twice":           {own + jump + jump, []string{del, del, first}},
		"foreign rule":         {own + "-A MESHKV-FORWARD -j DROP\n" + jump, fill},
	} {
		if got := c.repairs(test.listing); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestDroppingChain(t *testing.T) {
	table := func(name, hook, policy, rule string) string {
		return "table " + name + " {\n\tchain c {\n\t\ttype filter hook " + hook + " priority filter; policy " + policy + ";\n\t\t" + rule + "\n\t}\n}\n"
	}
	harmless := table("ip filter", "forward", "drop", "jump MESHKV-FORWARD") + table("ip6 filter", "forward", "drop", "") +
		table("inet a", "input", "drop", "") + table("inet b", "forward", "accept", "")
	if name, found := droppingChain(harmless); found {
		t.Errorf("found %s, which does not affect the network", name)
	}
	if name, _ := droppingChain(table("inet fw", "forward", "drop", "") + harmless); name != "inet fw c" {
		t.Errorf("found %q, want inet fw c", name)
	}
}
