package commands

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// Every invalid input produces one line on stderr that names the problem, and the
// documented exit code.
func TestBadInput(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		running := bed.newAgent("host-1").start()
		bed.must("put", "net/a", "1", "--addr", running.http)
		agentArgs := func(more ...string) []string {
			return append([]string{"agent", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir", filepath.Join(t.TempDir(), "d")}, more...)
		}
		for _, c := range []struct {
			name string
			args []string
			env  map[string]string
			code int
			want string // substring of the error line
		}{
			{"unknown command", []string{"frobnicate"}, nil, codeUsage, `"frobnicate"`},
			{"another name", []string{"rm", "net/a"}, nil, codeUsage, "did you mean 'meshkv del'"},
			{"another name of a subcommand", []string{"keyspace", "delete", "net"}, nil, codeUsage, "did you mean 'meshkv keyspace rm'"},
			{"duration without a unit", []string{"put", "net/a", "1", "--ttl", "30"}, nil, codeUsage, `--ttl "30" is not a duration: it has no unit: write 30s`},
			{"no number", []string{"ls", "net", "--limit", "x"}, nil, codeUsage, `--limit "x" is not an integer`},
			{"version 0", []string{"cas", "net/a", "1", "--if-version", "0"}, nil, codeUsage, "use 'meshkv put --if-absent'"},
			{"days", []string{"put", "net/a", "1", "--ttl", "2d"}, nil, codeUsage, "write 48h"},
			{"no duration", []string{"put", "net/a", "1", "--ttl", "soon"}, nil, codeUsage, "write 500ms, 30s, 5m or 24h"},
			{"duration in the environment", []string{"get", "net/a"}, map[string]string{"MESHKV_TIMEOUT": "5"}, codeUsage, "write 5s"},
			{"near command", []string{"gett", "net/a"}, nil, codeUsage, "did you mean 'meshkv get'"},
			{"unknown subcommand", []string{"keyspace", "frob"}, nil, codeUsage, `"frob"`},
			{"unknown help", []string{"help", "frob"}, nil, codeUsage, `"frob"`},
			{"unknown flag", []string{"get", "net/a", "--frob"}, nil, codeUsage, "--frob"},
			{"unknown flag of the agent", agentArgs("--frob"), nil, codeUsage, "--frob"},
			{"bad flag value", []string{"get", "net/a", "--timeout", "soon"}, nil, codeUsage, "timeout"},
			{"bad environment", []string{"get", "net/a"}, map[string]string{"MESHKV_TIMEOUT": "soon"}, codeUsage, "MESHKV_TIMEOUT"},
			{"bad output", []string{"get", "net/a", "-o", "xml"}, nil, codeUsage, "xml"},
			{"missing argument", []string{"put", "net/a"}, nil, codeUsage, "VALUE"},
			{"extra argument", []string{"put", "net/a", "b", "c"}, nil, codeUsage, `"c"`},
			{"over-long key", []string{"put", "net/" + strings.Repeat("k", 1025), "x", "--addr", running.http}, nil, codeUsage, "1025"},
			{"bad keyspace", []string{"ls", "Net", "--addr", running.http}, nil, codeUsage, `"Net"`},
			{"bad address", []string{"members", "--addr", "no:where:"}, nil, codeUsage, `"no:where:"`},
			{"oversized value", []string{"put", "net/a", strings.Repeat("v", 65537), "--addr", running.http}, nil, codeError, "65536"},
			{"missing key", []string{"get", "net/none", "--addr", running.http}, nil, codeNotFound, "not found"},
			{"missing keyspace", []string{"keyspace", "info", "none", "--addr", running.http}, nil, codeNotFound, "none"},
			{"write to the system", []string{"put", "_members/a", "1", "--addr", running.http}, nil, codeDenied, "read-only"},
			{"removal of the system", []string{"keyspace", "rm", "_members", "--addr", running.http}, nil, codeDenied, "meshkv: denied: _members"},
			{"removal of nothing", []string{"keyspace", "rm", "none", "--addr", running.http}, nil, codeNotFound, "meshkv: not found:"},
			{"export of nothing", []string{"export", "none", "--addr", running.http}, nil, codeNotFound, "keyspace none"},
			{"missing export", []string{"import", "net", "/does/not/exist", "--addr", running.http}, nil, codeUsage, "no such file or directory; check the path"},
			{"missing node", []string{"diff", "net", "host-1", "host-9", "--addr", running.http}, nil, codeNotFound, "host-9"},
			{"no node there", []string{"get", "net/a", "--addr", bed.deadAddr()}, nil, codeUnavailable, "--addr"},
			{"never ready", []string{"wait", "--addr", bed.deadAddr(), "--timeout", "300ms"}, nil, codeTimeout, "not reachable"},
			{"never synced", []string{"wait", "--synced", "none", "--addr", running.http, "--timeout", "3s"}, nil, codeTimeout, "waiting for: keyspace none does not exist yet"},
			{"no data directory", []string{"agent"}, nil, codeUsage, "--data-dir"},
			{"bad durability", agentArgs("--durability", "maybe"), nil, codeUsage, "maybe"},
			{"bad log store", agentArgs("--server", "--log-store", "paper"), nil, codeUsage, "paper"},
			{"bootstrap without a server", agentArgs("--bootstrap-servers", "a"), nil, codeUsage, "--server"},
			{"bootstrap of others", agentArgs("--server", "--name", "a", "--bootstrap-servers", "b"), nil, codeUsage, "addresses in --join"},
			{"memory without a unit", agentArgs("--max-memory", "512"), nil, codeUsage, "means bytes"},
			{"bad name", agentArgs("--name", "a b"), nil, codeUsage, "a b"},
			{"open to the world", agentArgs("--bind", "0.0.0.0:0"), nil, codeUsage, "--insecure"},
			{"bad log level", agentArgs("--log-level", "loud"), nil, codeUsage, "loud"},
			{"unwritable directory", agentArgs("--data-dir", filepath.Join(writeFile(t, ""), "below")), nil, codeError, "below is a file: choose a directory (--data-dir)"},
			{"file as the directory", agentArgs("--data-dir", writeFile(t, "")), nil, codeError, "is a file: choose a directory (--data-dir)"},
			{"setting as a flag of init", []string{"init", "--data-dir", "d"}, nil, codeUsage, "set data-dir in /etc/meshkv.toml"},
			{"setting as a flag of join", []string{"join", "--advertise=10.0.0.1"}, nil, codeUsage, "set advertise in /etc/meshkv.toml"},
			{"empty backup", []string{"restore", writeFile(t, ""), "--addr", running.http}, nil, codeError, "is empty, and nothing was changed"},
			{"directory in use", agentArgs("--data-dir", running.dir), nil, codeError, "in use"},
			{"taken mesh port", agentArgs("--bind", bed.takenAddr()), nil, codeError, "--bind"},
			{"taken API port", agentArgs("--http", bed.takenAddr()), nil, codeError, "--http"},
			{"no config file", agentArgs("--config", filepath.Join(t.TempDir(), "none.toml")), nil, codeUsage, "none.toml"},
			{"unknown key in the config file", agentArgs("--config", writeFile(t, "nmae = \"x\"\n")), nil, codeUsage, `"nmae"`},
			{"broken config file", agentArgs("--config", writeFile(t, "name = \n")), nil, codeUsage, "line 1"},
			{"mistyped flag", []string{"del", "--prefx", "a/b"}, nil, codeUsage, "did you mean --prefix?"},
			{"long flag with one dash", []string{"get", "a/b", "-addr", "x"}, nil, codeUsage, "did you mean --addr?"},
			{"flag of another tool", []string{"get", "a/b", "--endpoints=x"}, nil, codeUsage, "did you mean --addr?"},
			{"format as a flag", []string{"ls", "net", "--json"}, nil, codeUsage, "did you mean -o json?"},
			{"negative value", []string{"put", "a/b", "-5"}, nil, codeUsage, "put -- before"},
			{"days in words", []string{"put", "a/b", "1", "--ttl", "1day"}, nil, codeUsage, "write 24h"},
			{"leading slash", []string{"get", "/net/a"}, nil, codeUsage, "without a leading slash"},
			{"socket without a scheme", []string{"get", "net/a", "--addr", "/run/a.sock"}, nil, codeUnavailable, "write --addr unix://"},
			{"mesh port", []string{"get", "net/a", "--addr", running.bind}, nil, codeUnavailable, "is for traffic between nodes"},
			{"mistyped keyspace", []string{"get", "nte/a", "--addr", running.http}, nil, codeNotFound, "'meshkv keyspace ls' lists"},
			{"mistyped key", []string{"get", "net/service-mesh", "--addr", running.http}, nil, codeNotFound, "net/service-mesh: not found; 'meshkv ls KEYSPACE'"},
			{"mistyped node", []string{"force-leave", "hots-1", "--addr", running.http}, nil, codeNotFound, "hots-1: unknown member; 'meshkv members'"},
			{"lock without a keyspace", []string{"lock", "jobs/a", "--addr", running.http}, nil, codeNotFound, "jobs/a: not found: no such keyspace: jobs; 'meshkv keyspace create jobs --mode strong'"},
			{"truncated access token", []string{"get", "net/a", "--token-file", writeFile(t, "mkvt_abc")}, nil, codeUsage, "copy the whole token"},
			{"token in place of its file", []string{"get", "net/a", "--token-file", "mkvt_abc"}, nil, codeUsage, "--token-file (a token): no such file or directory; a token does not belong there"},
			{"token as an argument", []string{"get", "net/a", "mkvt_abc"}, nil, codeUsage, `"(a token)"`},
			{"mode as a flag", []string{"keyspace", "create", "a", "--strong"}, nil, codeUsage, "did you mean --mode strong?"},
			{"unquoted address in the config file", agentArgs("--config", writeFile(t, "join = 10.0.0.1")), nil, codeUsage, "needs quotation marks"},
			{"unquoted address with a port", agentArgs("--config", writeFile(t, "name = \"a\"\ndns = 127.0.0.1:8600 # DNS")), nil, codeUsage, `needs quotation marks: "127.0.0.1:8600";`},
			{"unquoted address in a list", agentArgs("--config", writeFile(t, "join = [10.0.0.1:7950, 10.0.0.2]")), nil, codeUsage, `needs quotation marks: "10.0.0.1:7950";`},
			{"agent started twice", agentArgs("--data-dir", running.dir, "--etcd", bed.takenAddr()), nil, codeError, "this node's agent is already running"},
			{"taken etcd port", agentArgs("--etcd", bed.takenAddr()), nil, codeError, "choose another with --etcd"},
			{"guessed token command", []string{"token", "create", "web"}, nil, codeUsage, "'meshkv token NAME --read KEYSPACE' creates one"},
			{"backup into a missing directory", []string{"backup", "/does/not/b", "--addr", running.http}, nil, codeError, "backup: /does/not/b: no such file or directory; check the path"},
			{"mistyped key in the config file", agentArgs("--config", writeFile(t, `data_dir = "x"`)), nil, codeUsage, `did you mean "data-dir"?`},
			{"section in the config file", agentArgs("--config", writeFile(t, "[agent]\nname = \"a\"")), nil, codeUsage, "no [sections]"},
			{"YAML in the config file", agentArgs("--config", writeFile(t, "name: a")), nil, codeUsage, "the file is TOML"},
			{"wrong type in the config file", agentArgs("--config", writeFile(t, `server = "yes"`)), nil, codeUsage, "write true or false"},
			{"too few nodes for a demo", []string{"demo", "--nodes", "1"}, nil, codeUsage, "3"},
		} {
			r := bed.command(c.args...).withEnv(c.env).run()
			line, rest, _ := strings.Cut(r.stderr, "\n")
			if r.code != c.code || r.stdout != "" || rest != "" || !strings.HasPrefix(line, "meshkv: ") || !strings.Contains(line, c.want) {
				t.Errorf("%s: got %+v, want code %d and one line on stderr with %q", c.name, r, c.code, c.want)
			}
		}
		if got := bed.must("get", "net/a", "--addr", running.http); got != "1\n" {
			t.Errorf("after all that: got %q, want the value untouched", got)
		}
	})
}

// A node is usable even if its seed is unreachable.
func TestUnreachableSeed(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		seed := bed.deadAddr()
		a := bed.newAgent("host-1", seed).start()
		bed.must("put", "net/a", "1", "--addr", a.http)
		if got := bed.must("get", "net/a", "--addr", a.http); got != "1\n" {
			t.Errorf("got %q", got)
		}
		r := bed.meshkv("wait", "--addr", a.http, "--timeout", "3s")
		if r.code != codeTimeout || !strings.Contains(r.stderr, seed) || strings.Count(r.stderr, "\n") != 1 {
			t.Errorf("wait: got %+v, want %d and a line that names %s", r, codeTimeout, seed)
		}
	})
}

func TestAdviceSuitsTheCommand(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Servers: 1})[0]}
		s.do("put config/a 1", "keyspace create locks --mode strong")
		s.expect("get config/a --revision 2", codeError, "--at TIME")
		s.expect("keyspace freeze locks", codeError, "write permissions")
		s.expect("keyspace set locks --quota 4GiB", codeUsage, "only 'meshkv keyspace create'")
		s.expect("keyspace set config --schema {}", codeUsage, "path of a file")
		s.expect("import ./keys.jsonl config", codeUsage, "order of the arguments")
		s.expect("import keys.jsonl config", codeUsage, "order of the arguments")
		s.expect("export config keys.jsonl", codeUsage, "redirection")
		s.expect("history config", codeUsage, "--since")
		s.expect("bounded add config/none 1", codeNotFound, "meshkv bounded create")
		s.expect("put locks/a b --guard 99:held", codeConflict, "acquire the lock again")
	})
}
