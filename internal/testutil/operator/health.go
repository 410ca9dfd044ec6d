package operator

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A Voter is a voting replica of a Raft group.
type Voter struct {
	Keyspace, Server, Replica string
}

// Facts are what the driver knows about a cluster because it controls the machines.
// They do not depend on the cluster's opinion of its own health.
type Facts struct {
	Running     []string        // names of the running nodes
	Down        []string        // members that are not running
	WrongClocks []string        // running nodes whose clocks are wrong
	Destroyed   map[string]bool // IDs of the replicas whose Raft state was deleted
	Voters      []Voter         // the voters of all strong keyspaces and of the placement table
}

// Problems returns the reasons why the cluster is not healthy.
func (f Facts) Problems() []string {
	var problems []string
	for _, node := range f.Down {
		problems = append(problems, node+" is down")
	}
	if len(f.Running) > 1 { // a single node has nothing to compare its clock with
		for _, node := range f.WrongClocks {
			problems = append(problems, "the clock of "+node+" is wrong")
		}
	}
	for _, v := range f.Voters {
		switch {
		case f.Destroyed[v.Replica]:
			problems = append(problems, fmt.Sprintf("%s counts replica %s of %s as a voter, whose Raft state was deleted", v.Keyspace, v.Replica, v.Server))
		case !slices.Contains(f.Running, v.Server):
			problems = append(problems, fmt.Sprintf("%s counts %s as a voter, which is not running", v.Keyspace, v.Server))
		}
	}
	return problems
}

// suggestion matches a quoted command, or one that follows a colon and ends the sentence.
var suggestion = regexp.MustCompile("['\"`]meshkv ([^'\"`]+)['\"`]|: meshkv (.+?)(?:[.;,] |\\.?$)")

// SuggestedCommands returns the arguments of each meshkv command in a message.
func SuggestedCommands(message string) [][]string {
	var commands [][]string
	for _, match := range suggestion.FindAllStringSubmatch(message, -1) {
		commands = append(commands, strings.Fields(match[1]+match[2]))
	}
	return commands
}
