package operator

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// MaxServers is the largest number of servers between two steps.
const MaxServers = 5

// A Plan is an initial cluster and the steps that an operator performs on it.
//
// Every subsequence of the steps is a valid plan, because the driver skips a step
// that does not apply to the cluster as it is then.
type Plan struct {
	Servers int  // 1 to MaxServers
	Agents  int  // nodes that are not servers
	Secured bool // the cluster is created with --init
	Steps   []Step

	// Expect is set only in a pod plan, whose steps are pod events. It is the BootstrapExpect of
	// the servers, which are identical replicas. See GeneratePods.
	Expect int

	// Only a fault plan has the remaining fields. See GenerateFaults.

	Zones     int      // number of zones that the first nodes are spread over; 0 means 1
	NAT       int      // how many of the agents are behind NAT
	Partial   int      // how many further agents replicate only some keyspaces
	Workloads []string // names of the workloads that run during the steps
	Churn     bool     // agents keep crashing between the steps, and new ones replace them
	Soak      bool     // a long period of churn follows the steps, in which resources must level off
}

// A Step is one procedure or fault.
type Step struct {
	Procedure Procedure
	Kind      string // the kind of a Fault, or the workload whose keys a procedure acts on
	// Target selects a node, modulo the number of candidates, oldest first. A pod event defines its own meaning.
	Target  int
	Options []Option
}

// Has reports whether the step has the option.
func (s Step) Has(o Option) bool { return slices.Contains(s.Options, o) }

// Name returns the step's name in a [Pair]: its procedure, or fault/KIND.
func (s Step) Name() string {
	if s.Procedure == Fault {
		return Step{Procedure: Fault, Kind: s.Kind}.String()
	}
	return string(s.Procedure)
}

// A Procedure is a documented task of an operator.
type Procedure string

// The procedures.
const (
	Replace    Procedure = "replace"     // start a node on a new machine, under the same name
	ReplaceAll Procedure = "replace-all" // replace every server in turn, as fast as readiness allows
	Rename     Procedure = "rename"      // replace a server by one with a new name
	Grow       Procedure = "grow"        // add a node
	Shrink     Procedure = "shrink"      // decommission a server, then let it leave
	Leave      Procedure = "leave"       // run "meshkv leave" at a node
	Readdress  Procedure = "readdress"   // give a node a new IP address
	Wipe       Procedure = "wipe"        // restart a node with an empty data directory
	WipeLog    Procedure = "wipe-log"    // restart a server without its Raft log files
	Backup     Procedure = "backup"      // take the backup that later restores use
	Restore    Procedure = "restore"     // destroy the cluster, and restore the backup into a new one
	Recover    Procedure = "recover"     // destroy a majority of the voters, and follow doctor's advice
	RotateCA   Procedure = "rotate-ca"   // replace the certificate authority
	Revoke     Procedure = "revoke"      // revoke a node, and enroll it again
	Upgrade    Procedure = "upgrade"     // restart every node in turn
	WrongClock Procedure = "wrong-clock" // run a node with a wrong clock, then correct it
	Create     Procedure = "create"      // create a strong keyspace, and request one lock at every node
	SetVoters  Procedure = "set-voters"  // set a keyspace to three or five voters
	Fault      Procedure = "fault"       // suffer a fault for a few seconds
)

// The procedures that only fault plans have. Those from Mistake to Rejoin act on the keys of the
// workload that Step.Kind names. A repair first takes a backup and makes a mistake, unless
// earlier steps have done so.
const (
	Mistake      Procedure = "mistake"       // delete or overwrite the keys
	Undo         Procedure = "undo"          // undo the mistake
	Rollback     Procedure = "rollback"      // roll back to the time of the backup
	RollbackFile Procedure = "rollback-file" // freeze the keyspace, roll it back to its export, and thaw it
	RestoreKeys  Procedure = "restore-keys"  // restore the keyspace from the backup
	Import       Procedure = "import"        // import the keyspace's export
	Remove       Procedure = "remove"        // remove the keyspace, and restore it
	Erase        Procedure = "erase"         // overwrite a key, and erase its past values
	Rejoin       Procedure = "rejoin"        // stop replicating the keyspace at one node, and start again

	MovePrefix  Procedure = "move-prefix"  // move the Consul prefix to the other keyspace
	Push        Procedure = "push"         // push files
	PushBack    Procedure = "push-back"    // push files, and return to the earlier ones
	Reboot      Procedure = "reboot"       // push files, and reboot a host; with Lagging, it is down during the push, and with Whole, all hosts reboot
	Salvage     Procedure = "salvage"      // damage a node's store, and salvage it
	Reload      Procedure = "reload"       // reload a node's configuration
	Drain       Procedure = "drain"        // register a service, put it into maintenance, and deregister it; with Restart, also on a full disk
	RotateToken Procedure = "rotate-token" // create, replace and remove an access token; with FullDisk or Lagging, also at a server in that state
	ReleaseLock Procedure = "release-lock" // release the lock of a client that hangs
	CopyRedis   Procedure = "copy-redis"   // copy a Redis database to another one
	Freeze      Procedure = "freeze"       // freeze a keyspace, end a hold in it, and thaw it
	DropVoters  Procedure = "drop-voters"  // lower the number of voters right after one has crashed
	FailOver    Procedure = "fail-over"    // cut off the node of a client that has several addresses
	OldNode     Procedure = "old-node"     // like Restore, but with the saved CA, and an agent of the old cluster returns

	RecoverKeyspace Procedure = "recover-keyspace" // like Recover, but choose the survivors by hand
)

// An Option selects a variant of a procedure. A step without options is the simplest.
type Option string

// The options.
const (
	Agent    Option = "agent"    // the node is not a server
	Leader   Option = "leader"   // the node is the leader of the main keyspace, regardless of Target
	Kill     Option = "kill"     // the node is killed instead of stopped
	Leftover Option = "leftover" // the node keeps --bootstrap-servers or --init on its empty disk
	NoJoin   Option = "no-join"  // with Leftover, the node has no --join either, as at its first start
	Force    Option = "force"    // the last server leaves by force, and the backup is restored
	Lagging  Option = "lagging"  // another voter has missed the latest writes
	Wiped    Option = "wiped"    // the destroyed servers return with empty disks
	InPlace  Option = "in-place" // the backup is restored into the running cluster
	Stolen   Option = "stolen"   // the CA is replaced as after a theft, which re-enrolls every node
	Behind   Option = "behind"   // the clock is behind instead of ahead
	Live     Option = "live"     // the clock jumps ahead while the node runs
	Zoned    Option = "zoned"    // the new server is in the zone that Target selects, not in the first one
	OwnLog   Option = "own-log"  // the keyspace gets a Raft group of its own
	Hurry    Option = "hurry"    // the next step starts without waiting until doctor is satisfied
	Restart  Option = "restart"  // the node restarts as soon as a network fault is in place
	Overlap  Option = "overlap"  // the next step starts while the fault lasts
	Forever  Option = "forever"  // the fault starts after all other steps, and the nodes that it spares must work despite it
	Long     Option = "long"     // the fault outlasts every timeout; with Overlap, it ends after the next step

	Overwrite  Option = "overwrite"   // the mistake writes bad values instead of deleting the keys
	Whole      Option = "whole"       // the command covers the keyspace, and not only the workload's prefix
	Busy       Option = "busy"        // the workloads write during the procedure
	Split      Option = "split"       // the mistake, and the last good writes, are made on both sides of a partition
	Missing    Option = "missing"     // only missing keys are restored
	Exact      Option = "exact"       // keys that the backup or export lacks are deleted
	Staged     Option = "staged"      // the push proceeds in stages, which watch the service's health
	Rejected   Option = "rejected"    // the files fail their check
	Broken     Option = "broken"      // the files of a staged push pass their check, but break the service
	Slow       Option = "slow"        // the service takes seconds to restart or, with Broken, is rarely checked
	Unloadable Option = "unloadable"  // the files pass their check, but fail their reload
	ChangeOver Option = "change-over" // one host first changes between links and ordinary files
	Drained    Option = "drained"     // the service of one host is in maintenance
	FullDisk   Option = "full-disk"   // the command also runs while its node's disk is full
)

// A procedureSpec describes how Generate uses a procedure.
type procedureSpec struct {
	name        Procedure
	weight      int // relative frequency; 0 if only fault plans have the procedure
	minServers  int
	securedOnly bool
	options     []Option
	hasKind     bool // see Step.Kind
}

var procedures = []procedureSpec{
	{name: Replace, weight: 4, minServers: 1, options: []Option{Agent, Leader, Kill, Leftover, Hurry}},
	{name: ReplaceAll, weight: 1, minServers: 3, options: []Option{Kill, Leftover, Hurry}},
	{name: Rename, weight: 2, minServers: 1, options: []Option{Leader, Kill, Zoned, Hurry}},
	{name: Grow, weight: 8, minServers: 1, options: []Option{Agent, Zoned, Hurry}},
	{name: Shrink, weight: 2, minServers: 1, options: []Option{Leader, Hurry}},
	{name: Leave, weight: 3, minServers: 1, options: []Option{Agent, Leader, Force, Hurry}},
	{name: Readdress, weight: 2, minServers: 1, options: []Option{Agent, Leader, Kill, Hurry}},
	{name: Wipe, weight: 3, minServers: 3, options: []Option{Agent, Leader, Kill, Leftover, NoJoin, Lagging, Hurry}},
	{name: WipeLog, weight: 3, minServers: 3, options: []Option{Leader, Kill, Lagging, Hurry}},
	{name: Backup, weight: 1, minServers: 1, options: []Option{Agent}},
	{name: Restore, weight: 2, minServers: 1, options: []Option{InPlace, Hurry}},
	{name: Recover, weight: 3, minServers: 3, options: []Option{Wiped, Leftover, Lagging}},
	{name: RotateCA, weight: 2, minServers: 1, securedOnly: true, options: []Option{Stolen}},
	{name: Revoke, weight: 2, minServers: 1, securedOnly: true, options: []Option{Agent, Hurry}},
	{name: Upgrade, weight: 2, minServers: 1, options: []Option{Kill, Hurry}},
	{name: WrongClock, weight: 2, minServers: 1, options: []Option{Agent, Leader, Behind, Live, Hurry}},
	{name: Create, weight: 1, minServers: 1, options: []Option{OwnLog, Hurry}},
	{name: SetVoters, weight: 1, minServers: 3, options: []Option{Hurry}},
	{name: Fault, hasKind: true, options: []Option{Agent, Leader, Restart, Overlap, Forever, Long}},
	{name: Mistake, hasKind: true, options: []Option{Agent, Overwrite, Whole}},
	{name: Undo, hasKind: true, options: []Option{Agent, Overwrite, Whole, Busy, Split}},
	{name: Rollback, hasKind: true, options: []Option{Agent, Overwrite, Whole, Busy}},
	{name: RollbackFile, hasKind: true, options: []Option{Agent, Overwrite, Busy}},
	{name: RestoreKeys, hasKind: true, options: []Option{Agent, Overwrite, Busy, Missing, Exact}},
	{name: Import, hasKind: true, options: []Option{Agent, Overwrite, Busy, Exact}},
	{name: Remove, hasKind: true, options: []Option{Busy}},
	{name: Erase, hasKind: true},
	{name: Rejoin, hasKind: true, options: []Option{Agent, Busy}},
	{name: MovePrefix, options: []Option{Agent, Busy}},
	{name: Push, options: []Option{Agent, Staged, Rejected, Broken, Slow, Drained, Unloadable, ChangeOver}},
	{name: PushBack, options: []Option{Agent}},
	{name: Reboot, options: []Option{Agent, Unloadable, Lagging, Whole}},
	{name: Salvage, options: []Option{Agent, Kill}},
	{name: Reload, options: []Option{Agent, Busy}},
	{name: Drain, options: []Option{Agent, Restart}},
	{name: RotateToken, securedOnly: true, options: []Option{FullDisk, Lagging}},
	{name: ReleaseLock, options: []Option{Agent}},
	{name: CopyRedis, options: []Option{Agent}},
	{name: Freeze, options: []Option{Agent}},
	{name: DropVoters, minServers: 3},
	{name: FailOver, options: []Option{Agent, Leader}},
	{name: OldNode, securedOnly: true},
	{name: RecoverKeyspace, minServers: 3},
}

func specOf(name Procedure) procedureSpec { return procedures[slices.Index(Procedures(), name)] }

// Procedures returns all procedures.
func Procedures() []Procedure { return namesOf(procedures) }

func namesOf(specs []procedureSpec) []Procedure {
	var all []Procedure
	for _, spec := range specs {
		all = append(all, spec.name)
	}
	return all
}

// String returns the step as PROCEDURE:TARGET+OPTION+..., without a target of 0. A kind
// follows the procedure after a slash.
func (s Step) String() string {
	var text strings.Builder
	text.WriteString(string(s.Procedure))
	if s.Kind != "" {
		text.WriteString("/" + s.Kind)
	}
	if s.Target != 0 {
		fmt.Fprintf(&text, ":%d", s.Target)
	}
	for _, o := range s.Options {
		text.WriteString("+" + string(o))
	}
	return text.String()
}

// String returns the plan in the form that Parse reads, such as
// "open servers=1 agents=0 grow grow wipe:2+kill".
func (p Plan) String() string {
	mode := "open"
	if p.Secured {
		mode = "secured"
	}
	words := []string{fmt.Sprintf("%s servers=%d agents=%d", mode, p.Servers, p.Agents)}
	for _, s := range p.settings() {
		if word := s.String(); word != "" {
			words = append(words, word)
		}
	}
	for _, s := range p.Steps {
		words = append(words, s.String())
	}
	return strings.Join(words, " ")
}

// Parse is the inverse of [Plan.String].
func Parse(text string) (Plan, error) {
	var (
		p    Plan
		mode string
	)
	_, err := fmt.Sscanf(text, "%s servers=%d agents=%d", &mode, &p.Servers, &p.Agents)
	if err != nil || mode != "open" && mode != "secured" || p.Servers < 1 || p.Servers > MaxServers || p.Agents < 0 {
		return Plan{}, fmt.Errorf(`plan %q: want "open|secured servers=N agents=N STEP...", with 1 to %d servers`, text, MaxServers)
	}
	p.Secured = mode == "secured"
	for _, word := range strings.Fields(text)[3:] {
		if slices.ContainsFunc(p.settings(), func(s setting) bool { return s.parse(word) }) {
			continue
		}
		specs := procedures
		if p.Expect > 0 {
			specs = podEvents
		}
		s, err := parseStep(word, specs)
		if err != nil {
			return Plan{}, fmt.Errorf("step %q: %w", word, err)
		}
		p.Steps = append(p.Steps, s)
	}
	return p, nil
}

func parseStep(word string, specs []procedureSpec) (Step, error) {
	parts := strings.Split(word, "+")
	name, target, hasTarget := strings.Cut(parts[0], ":")
	name, kind, _ := strings.Cut(name, "/")
	s := Step{Procedure: Procedure(name), Kind: kind}
	i := slices.Index(namesOf(specs), s.Procedure)
	if i < 0 {
		return s, fmt.Errorf("unknown procedure; use one of %v", namesOf(specs))
	}
	if specs[i].hasKind != (kind != "") {
		return s, errors.New("a fault or repair needs a kind, as in fault/cut or undo/keys, and other steps have none")
	}
	if hasTarget {
		n, err := strconv.ParseUint(target, 10, 16)
		if err != nil {
			return s, fmt.Errorf("invalid target: %w", err)
		}
		s.Target = int(n)
	}
	for _, o := range parts[1:] {
		if !slices.Contains(specs[i].options, Option(o)) {
			return s, fmt.Errorf("unknown option %q; use any of %v", o, specs[i].options)
		}
		s.Options = append(s.Options, Option(o))
	}
	return s, nil
}

// A setting is an optional word of a plan's text, bound to a field of the plan.
type setting struct {
	name  string
	field any // *int, *bool or *[]string
}

func (p *Plan) settings() []setting {
	return []setting{{"expect", &p.Expect}, {"zones", &p.Zones}, {"nat", &p.NAT}, {"partial", &p.Partial}, {"workloads", &p.Workloads}, {"churn", &p.Churn}, {"soak", &p.Soak}}
}

// String returns NAME=VALUE, NAME for a flag that is set, or "" for a zero value.
func (s setting) String() string {
	switch field := s.field.(type) {
	case *int:
		if *field != 0 {
			return fmt.Sprint(s.name, "=", *field)
		}
	case *[]string:
		if len(*field) > 0 {
			return s.name + "=" + strings.Join(*field, ",")
		}
	case *bool:
		if *field {
			return s.name
		}
	}
	return ""
}

// parse sets the field if word is a valid form of the setting, and reports whether it is.
func (s setting) parse(word string) bool {
	name, value, _ := strings.Cut(word, "=")
	if name != s.name {
		return false
	}
	switch field := s.field.(type) {
	case *int:
		n, _ := strconv.ParseUint(value, 10, 16) // an invalid number does not survive the round trip below
		*field = int(n)
	case *[]string:
		*field = strings.Split(value, ",")
	case *bool:
		*field = true
	}
	return s.String() == word
}
