package commands

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The tests in this file enforce the section "Safety" of docs/reference/cli.md. Every command is in one of
// the following three lists.
var (
	// readingCommands change nothing in the cluster.
	readingCommands = commandList(`get, ls, watch, history, keyspace ls, keyspace info, keyspace check, status, members, doctor, top, ui,
		wait, locks ls, sessions ls, service ls, files status, files history, counter get, set ls, map get, flag get, log ls, bounded get,
		export, net ls, net status, ca show, debug, reachability, rtt, diff, digest, version, completion, healthcheck, help,
		kubernetes-pre-stop, compare-consul`)

	// harmlessCommands change something, but lose nothing that existed before.
	harmlessCommands = commandList(`demo, dev, agent, init, join, reload, lock, elect, keyspace create, keyspace join, keyspace freeze,
		keyspace thaw, service run, service maintenance, service check, files sync, counter add, set add, bounded create, bounded add,
		bounded transfer, net init, net run, net create, net guard, ca init, ca extend, ca export, kubernetes-setup`)

	// destructiveCommands says for each other command how to reverse it, or what it reports.
	destructiveCommands = map[string]string{
		"put": byUndo, "del": byUndo, "cas": byUndo, "txn": byUndo, "update": byUndo, "expire": byUndo, "import": byUndo, "undo": byUndo,
		"counter reset": byUndo, "set rm": byUndo, "map put": byUndo, "map rm": byUndo, "flag enable": byUndo, "flag disable": byUndo,
		"keyspace rollback": byUndo,

		"keyspace rm":    "reversed by keyspace restore",
		"files push":     "reversed by files rollback",
		"files rollback": "reversed by files rollback",
		"token":          "a new token is reversed by --undo; --only reports the lost permissions",
		"cert":           "reversed by token --undo",
		"decommission":   "reversed by --undo",
		"voters":         "reversed by voters",
		"net rm":         "reversed by net create; refuses a network with containers",
		"net leave":      "reversed by net run; refuses a host with containers",
		"salvage":        "keeps the damaged files, and reports what was lost",

		"backup":               "reports the file that it replaced",
		"restore":              "reports the numbers of keys put and deleted",
		"keyspace restore":     "reports the numbers of keys put",
		"copy-redis":           "reports that the destination had keys",
		"copy-consul":          "reports the overwritten and the deleted keys",
		"erase":                "reports the key and the nodes",
		"files erase":          "reports the path and the number of pushes",
		"files prune":          "reports the number of pushes",
		"hold":                 "reports that it replaced a value",
		"log append":           "drops only the entries that exceed the log's cap, which is the purpose of a log",
		"log cap":              "reports the number of dropped entries",
		"keyspace set":         "reports an erased or shortened history",
		"keyspace leave":       "hands off the writes; --force reports that they are lost",
		"keyspace allow-drops": "permits the deletions that status has reported",
		"keyspace recover":     "warns of lost writes, and reports the survivor's log position",
		"recover":              "warns of lost writes, and reports the survivors",
		"locks release":        "reports the holder and what else its session held",
		"pool":                 "reports the freed block; refuses to remove a pool that is in use",
		"service register":     "reports the instance that it replaced",
		"service deregister":   "reports the instance",
		"leave":                "hands off the data; --force reports what is lost",
		"force-leave":          "reports the nodes, which keep their data and may return",
		"revoke":               "reports the node, which keeps its data",
		"join-token":           "--rotate voids only join tokens, which the command can issue again",
		"token rm":             "reports the client's tokens and permissions",
		"ca rotate":            "reports the clients that need new tokens",
	}

	// releasedDestructiveCommands were in version 0.4.0, so they get no new prompt. Do not add to this list.
	releasedDestructiveCommands = commandList(`put, del, cas, txn, update, expire, import, counter reset, set rm, map put, map rm,
		flag enable, flag disable, keyspace rollback, keyspace rm, token, cert, decommission, voters, net leave, backup, restore,
		copy-redis, hold, log append, log cap, keyspace set, keyspace leave, keyspace allow-drops, keyspace recover, recover,
		locks release, pool, service register, service deregister, leave, force-leave, revoke, join-token, token rm, ca rotate`)
)

const byUndo = "reversed by undo"

func commandList(text string) []string {
	return strings.Split(strings.Join(strings.Fields(text), " "), ", ")
}

// allCommands returns the root command and all its descendants.
func allCommands() []*cobra.Command {
	root := newApp(nil, io.Discard, io.Discard, func(string) (string, bool) { return "", false }).rootCommand()
	root.InitDefaultHelpCmd()
	all := []*cobra.Command{root}
	for i := 0; i < len(all); i++ {
		all = append(all, all[i].Commands()...)
	}
	return all
}

func TestEveryCommandIsClassified(t *testing.T) {
	for _, cmd := range allCommands()[1:] {
		name := strings.TrimPrefix(cmd.CommandPath(), "meshkv ")
		isGroup := cmd.HasSubCommands() && !talksToNode(cmd)
		lists := 0
		for _, listed := range []bool{slices.Contains(readingCommands, name), slices.Contains(harmlessCommands, name), destructiveCommands[name] != ""} {
			if listed {
				lists++
			}
		}
		if lists != 1 && !isGroup && !cmd.Hidden {
			t.Errorf("%s is in %d lists of safety_test.go, want 1", name, lists)
		}
		needsPrompt := destructiveCommands[name] != "" && !slices.Contains(releasedDestructiveCommands, name)
		if needsPrompt && !slices.ContainsFunc(confirmations, func(c safetyCase) bool { return strings.HasPrefix(c.run, name+" ") }) {
			t.Errorf("%s is new and destructive, so it needs a case in confirmations", name)
		}
		if destructiveCommands[name] == byUndo && !slices.ContainsFunc(undoable, func(c safetyCase) bool { return strings.HasPrefix(c.run, name+" ") }) {
			t.Errorf("%s needs a case in undoable", name)
		}
	}
}

// A safetyCase is a command line, and the text that a test expects. In both, $DIR is a directory
// with the files a and b, $LESS is one with only a, and $OUT is an empty one.
type safetyCase struct {
	setup []string
	run   string // may end in "< TEXT", which is the standard input
	want  string
}

// A safetyBed runs cases at a secured server that has the key config/site, and the strong keyspace jobs.
type safetyBed struct {
	*testbed
	addr  string
	paths *strings.Replacer
}

func runSafetyBed(t *testing.T, test func(t *testing.T, bed safetyBed)) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		dir, less := t.TempDir(), t.TempDir()
		for _, path := range []string{filepath.Join(dir, "a"), filepath.Join(dir, "b"), filepath.Join(less, "a")} {
			if err := os.WriteFile(path, []byte("text"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		s := safetyBed{bed, bed.startSecured("host-1").socket(), strings.NewReplacer("$DIR", dir, "$LESS", less, "$OUT", t.TempDir())}
		s.prepare("wait --timeout 1m", "keyspace create jobs --mode strong --voters 1", "put config/site good")
		time.Sleep(time.Minute)
		test(t, s)
	})
}

func (bed safetyBed) line(text string) *command {
	args, stdin, _ := strings.Cut(bed.paths.Replace(text), " < ")
	c := bed.command(strings.Fields(args)...).withEnv(map[string]string{"MESHKV_ADDR": bed.addr})
	c.app.stdin = strings.NewReader(stdin)
	return c
}

func (bed safetyBed) prepare(lines ...string) {
	bed.t.Helper()
	for _, text := range lines {
		bed.line(text).must()
	}
}

// Commands that have an unexpected effect, or none, succeed and say so. Others are silent. They run as
// on a terminal, so a prompt would fail them.
func TestNotes(t *testing.T) {
	runSafetyBed(t, func(t *testing.T, bed safetyBed) {
		for _, c := range []safetyCase{
			{nil, "put config/a @$DIR/a", "meshkv put config/a - < $DIR/a"},
			{nil, "put config/a @someone", ""},
			{nil, "map put config/m f @$DIR/a", "meshkv map put config/m f - < $DIR/a"},
			{nil, "put cofnig/a 1", "the only key in keyspace cofnig; did you mean config?"},
			{nil, "counter add confg/a", "the only key in keyspace confg; did you mean config?"},
			{nil, "put hosts/a 1", ""},
			{nil, "del hosts/a", ""},
			{nil, "del config/none", `config has no key "none"`},
			{nil, "del config/app/", "use --prefix"},
			{nil, "del hsots/site", "keyspace hsots does not exist; did you mean hosts?"},
			{nil, "del --prefix config/s*", "* is not a wildcard"},
			{nil, "del --prefix none/a", "keyspace none does not exist"},
			{[]string{"put config/tmp/a 1"}, "del --prefix config/tmp/", "'meshkv history config/tmp/ --since 10m'"},
			{nil, "ls config", ""},
			{nil, "ls config/config/", "repeats the keyspace's name"},
			{nil, "ls config/none -o json", ""},
			{nil, "ls none", "keyspace none does not exist"},
			{nil, "digest none", "keyspace none does not exist"},
			{nil, "watch config/none --until-synced", "no key matches yet"},
			{nil, "watch config --until-synced", ""},
			{nil, "history config/none --since 10s", "no change matches"},
			{nil, "locks ls jobs/none", "no lock that is held"},
			{nil, "service ls --tag none", "no service matches"},
			{nil, "members --filter none", "0 listed"},
			{nil, "force-leave --failed", "no member has failed"},
			{[]string{"set add config/s x"}, "set rm config/s y", "nothing in config matched"},
			{nil, "set rm config/s x", ""},
			{nil, "map rm config/m none", "nothing in config matched"},
			{nil, "counter reset config/nothing", `the key "nothing" did not exist`},
			{nil, "set rm config/none x", "nothing in config matched"},
			{[]string{"flag enable config/beta"}, "flag disable config/bta", `the key "bta" did not exist`},
			{nil, "flag disable config/beta", ""},
			{[]string{"log append config/l a b c"}, "log cap config/l 1", "dropped the oldest 2 of the 3 entries"},
			{nil, "log cap config/l 5", ""},
			{nil, "undo config/other --since 10s", "has such a change\n"},
			{nil, "undo config --since 1h --node typo", "no change that was made at node"},
			{nil, "undo jobs --since 10s", "no key in jobs has such a change"},
			{nil, "keyspace rollback config --to 10s --prefix config/", "repeats the keyspace's name"},
			{nil, "keyspace create config", "already existed"},
			{nil, "keyspace create jobs --mode strong --voters 1", "already existed"},
			{nil, "keyspace create fresh", ""},
			{nil, "keyspace freeze confgi", "created keyspace confgi, which did not exist"},
			{nil, "keyspace set other --max-keys 9", "created keyspace other"},
			{nil, "keyspace join another", "created keyspace another"},
			{nil, "keyspace set config --max-keys 99", ""},
			{nil, "keyspace thaw config", "was not frozen"},
			{nil, "keyspace set hosts --history 1h", "older than 1h can no longer be undone"},
			{nil, "keyspace set jobs --history 2h", "jobs keeps its history for 2h; older changes cannot be undone"},
			{nil, "keyspace set hosts --history 0", "is being erased"},
			{[]string{"put scratch/a 1"}, "keyspace rm scratch --yes -o raw", "had 1 key\nmeshkv: 'meshkv keyspace restore scratch' can undo this"},
			{[]string{"put lonely/a 1"}, "keyspace leave lonely --force", "had 1 key; because of --force"},
			{nil, "backup $OUT/b", ""},
			{nil, "backup $OUT/b", "replaced the file $OUT/b"},
			{nil, "files push $DIR deploy/wbe", "no host syncs this directory"},
			{[]string{"service register db"}, "service register db --port 1", "replaced the instance"},
			{nil, "token create --read config", `created a client named "create"`},
			{[]string{"token web --read config --write config"}, "token web", "meshkv token web --undo"},
			{nil, "token web --only --read config", "removed these permissions of web: write config"},
			{nil, "token rm web", "web had 2 valid tokens, and could read config"},
		} {
			bed.prepare(c.setup...)
			cmd := bed.line(c.run)
			cmd.app.interactive = true
			if r := cmd.run(); r.code != codeOK || !strings.Contains(r.stderr, bed.paths.Replace(c.want)) || c.want == "" && r.stderr != "" {
				t.Errorf("%s: got %+v, want the note %q", c.run, r, c.want)
			}
		}
		if r := bed.line("del config/none --show-token").run(); strings.Contains(r.stderr, "meshkv") {
			t.Errorf("stderr has more than the consistency token: %+v", r)
		}
		bed.line("watch awaited").start()
		nodetest.Settle(time.Second)
		if r := bed.line("keyspace create awaited").run(); r.code != codeOK || r.stderr != "" {
			t.Errorf("creating a keyspace that was only watched: got %+v, want no note", r)
		}
		hold := bed.line("hold config/site held").start()
		hold.stdout.await(t, "is held")
		wantResult(t, hold.interrupt(), codeInterrupted, "replaced the value of config/site")
	})
}

// confirmations has a case for each new destructive command. want is part of its warning.
var confirmations = []safetyCase{
	{[]string{"put config/site bad"}, "undo config/site --since 10s", "This puts 1 key"},
	{nil, "erase config/site", "cannot be undone"},
	{[]string{"put old/a 1", "keyspace rm old", "put old/a 2"}, "keyspace restore old --wins backup", "overwrite"},
	{[]string{"files push $DIR deploy/web"}, "files push $LESS deploy/web", "removes 1 file"},
	{[]string{"files push $LESS deploy/db", "files push $DIR deploy/db"}, "files rollback deploy/db --to $FIRST", "removes 1 file"},
	{nil, "files erase deploy/db .env", "cannot be undone"},
	{nil, "files prune deploy/db", "deletes the old pushes"},
	{nil, "net rm shop", "removes the network shop"},
	{nil, "salvage $OUT", "replaces it"},
	{nil, "copy-consul $FROM $TO --prefix app/", "already has keys under the prefix"},
}

// startConsul starts a separate cluster in which app/a has the given value, and returns the address of its Consul API.
func (bed safetyBed) startConsul(value string) string {
	a := bed.newAgent("host-1")
	at := a.sys.machine.Host.Addr(8500)
	a.withFlags("--server", "--bootstrap-servers", "host-1", "--consul", at).start()
	bed.must("import", "consul", writeFile(bed.t, `{"key":"app/a","value":"`+value+`"}`), "--addr", a.http)
	return at
}

func TestNewDestructiveCommandsConfirm(t *testing.T) {
	runSafetyBed(t, func(t *testing.T, bed safetyBed) {
		endpoints := strings.NewReplacer("$FROM", bed.startConsul("from"), "$TO", bed.startConsul("to"))
		for _, c := range confirmations {
			c.run = endpoints.Replace(c.run)
			first := "" // the ID of the first push
			for i, text := range c.setup {
				if out := bed.line(text + " -o raw").must(); i == 0 {
					first = strings.TrimSpace(out)
				}
			}
			run := func(terminal bool, more string) result {
				cmd := bed.line(strings.Replace(c.run, "$FIRST", first, 1) + more)
				cmd.app.interactive = terminal
				return cmd.run()
			}
			wantResult(t, run(true, " < no"), codeError, c.want, "not confirmed: nothing was changed")
			for _, r := range []result{run(true, " --yes"), run(false, "")} {
				if r.code == codeUsage || strings.Contains(r.stderr, "confirm") {
					t.Errorf("%s, with --yes or without a terminal: %+v", c.run, r)
				}
			}
		}
	})
}

// undoable has a case for each command that undo reverses. want is a command that prints the state.
var undoable = []safetyCase{
	{nil, "put config/site bad", "get config/site"},
	{nil, "del config/site", "get config/site"},
	{nil, "expire config/site 1h", "export config --format csv"},
	{nil, "import config $LESS --prune", "ls config -o raw"},
	{[]string{"put config/new 1"}, "undo config --since 1m", "ls config -o raw"},
	{[]string{"put config/newer 1"}, "keyspace rollback config --to 15s", "ls config -o raw"},
	{[]string{"put jobs/a 1"}, "cas jobs/a 2 --if-version 2", "get jobs/a"},
	{nil, `txn jobs < {"then":[{"delete":{"key":"a"}}]}`, "get jobs/a"},
	{[]string{"counter add config/n 5"}, "counter reset config/n", "counter get config/n"},
	{nil, `update config < {"changes":[{"verb":"counter-add","key":"n","n":1}]}`, "counter get config/n"},
	{[]string{"set add config/s x y"}, "set rm config/s x", "set ls config/s -o raw"},
	{[]string{"map put config/m f 1"}, "map put config/m f 2", "map get config/m f"},
	{nil, "map rm config/m f", "map get config/m f"},
	{[]string{"flag enable config/f"}, "flag disable config/f", "flag get config/f"},
	{[]string{"flag disable config/f"}, "flag enable config/f", "flag get config/f"},
}

func TestUndoReversesCommands(t *testing.T) {
	runSafetyBed(t, func(t *testing.T, bed safetyBed) {
		for _, c := range undoable {
			bed.prepare(c.setup...)
			time.Sleep(10 * time.Second)
			before := bed.line(c.want).must()
			bed.prepare(c.run)
			changed := bed.line(c.want).run().stdout
			keyspace := "config"
			if strings.Contains(c.run, " jobs") {
				keyspace = "jobs"
			}
			bed.prepare("undo " + keyspace + " --since 5s")
			if after := bed.line(c.want).run().stdout; after != before || changed == before {
				t.Errorf("%s: %q became %q, and %q after the undo", c.run, before, changed, after)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestFlagValuesAreShown(t *testing.T) {
	runSafetyBed(t, func(t *testing.T, bed safetyBed) {
		bed.prepare("flag enable f/on", "flag enable f/off --inverse", "flag disable f/off --inverse")
		for line, want := range map[string][]string{
			"ls f":                           {"(flag) true", "(inverse-flag) false"},
			"ls f -o json":                   {`"enabled":true}`, `"enabled":false}`},
			"ls f -o raw":                    {"off\non\n"},
			"watch f --until-synced":         {"on  (flag) true", "off  (inverse-flag) false"},
			"watch f --until-synced -o raw":  {"put\toff\tfalse\n", "put\ton\ttrue\n"},
			"watch f --until-synced -o json": {`"enabled":true}`, `"enabled":false}`},
		} {
			wantResult(t, bed.line(line).run(), codeOK, want...)
		}
		if r := bed.line("get f/on").run(); r.code != codeError || r.stdout != "" || !strings.Contains(r.stderr, "value true; to print it, run: meshkv flag get f/on") {
			t.Errorf("get: %+v", r)
		}
		watch := bed.line("watch f/on -o raw").start()
		watch.stdout.await(t, "synced")
		bed.prepare("flag disable f/on")
		watch.stdout.await(t, "put\ton\tfalse\n")
	})
}

func TestNoNoteAtANodeWithoutTheReplica(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		first := bed.newAgent("host-1").start()
		other := bed.newAgent("host-2", first.bind).withFlags("--keyspaces", "other").start()
		other.awaitAlive(2)
		bed.must("put", "config/a", "1", "--addr", first.http)
		bed.awaitOutput("1\n", "get", "config/a", "--addr", other.http)
		if r := bed.meshkv("keyspace", "freeze", "config", "--addr", other.http); r.code != codeOK || r.stderr != "" {
			t.Errorf("freeze of an existing keyspace: %+v", r)
		}
		wantResult(t, bed.meshkv("keyspace", "freeze", "confgi", "--addr", other.http), codeNotFound, "'meshkv keyspace ls' lists")
	})
}

func TestWaitSyncedNamesTheNodeThatIsCutOff(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		wait := func(timeout string) result {
			return bed.meshkv("wait", "--synced", "config", "--timeout", timeout, "--addr", agents[0].http)
		}
		bed.must("put", "config/a", "1", "--addr", agents[0].http)
		nodetest.Settle(10 * time.Second)
		if r := wait("1m"); r.code != codeOK || r.stderr != "" {
			t.Fatalf("before the partition: %+v", r)
		}
		bed.cluster.Net.Isolate(agents[2].sys.machine.Name())
		wantResult(t, wait("1s"), codeTimeout, "host-3")
		agents[0].awaitStatus("host-3", client.MemberFailed)
		wantResult(t, wait("1m"), codeOK, "not compared, because host-1 cannot reach them: host-3")
	})
}

func TestErrorsOfASecuredServerNameTheFix(t *testing.T) {
	runSafetyBed(t, func(t *testing.T, bed safetyBed) {
		wantResult(t, bed.line("counter add jobs/n").run(), codeError, "use a transaction ('meshkv txn')")
		wantResult(t, bed.line("keyspace rm confg").typing("").run(), codeNotFound, "does not exist; did you mean config?\n")
	})
}

func TestAdviceForAStoppedAgentIsNotDev(t *testing.T) {
	a := newApp(nil, io.Discard, io.Discard, func(string) (string, bool) { return "", false })
	a.useLocalNode, a.dataDir = true, t.TempDir()
	if err := os.WriteFile(filepath.Join(a.dataDir, "lock"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := a.startAdvice(); !strings.Contains(got, a.dataDir) || strings.Contains(got, "meshkv dev") {
		t.Errorf("got %q, want advice to start the agent", got)
	}
}
