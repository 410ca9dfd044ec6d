package commands

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	strongprogram "github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// An undo or a rollback restores the flags of the keys that it selects, and no others.
func TestUndoFollowsConsulPrefix(t *testing.T) {
	for _, command := range []string{
		"undo consul/app/db/ --since", "undo config/db/ --since",
		"keyspace rollback consul --prefix app/db/ --to", "keyspace rollback config --prefix db/ --to",
	} {
		t.Run(command, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:0 app/web=1:4")
				b.move(true)
				since := b.now()
				b.write("app/db/a app/db/b=2:5 app/db/c=1:6 app/db/d=1:7 app/db/e=1:8 app/web=2:9")
				b.run(command+" "+since).expect(t, codeOK, "4 put, 1 deleted", "meshkv: to undo")
				b.want("app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:0 app/web=2:9")
				b.run(command+" "+since).expect(t, codeOK, "0 put, 0 deleted")

				since = b.now()
				b.write("app/db/c=1:6")
				b.run(command + " " + since)
				b.want("app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:0 app/web=2:9")
			})
		})
	}
}

// A key that a concurrent delete has removed does not get its flags back, which a native put of the old value would inherit.
func TestUndoKeepsConcurrentDeleteOfConsulFlags(t *testing.T) {
	for _, keeper := range []string{"bad", "good"} {
		t.Run(keeper, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				server := bed.newAgent("bad").withFlags("--server", "--bootstrap-servers", "bad")
				agent := bed.newAgent("good", server.bind)
				bad, good := server.startWithConsul(), agent.startWithConsul()
				bad.write("app/k=1:5 app/other=1:6")
				bad.move(true)
				nodetest.Settle(10 * time.Second)
				bed.cutOff(server.sys.machine.Name(), agent.sys.machine.Name())
				nodetest.Settle(2 * time.Minute)
				since := bad.now()
				good.write("app/k")
				nodetest.Settle(time.Second)
				bad.write("app/k app/k=2:7")
				bed.cluster.Net.Heal()
				nodetest.Settle(time.Minute)
				undo := bed.command("undo", "config/k", "--node", "bad", "--since", since+"@"+keeper, "--addr", bad.api)
				undo.run().expect(t, codeError, "0 put, 1 deleted", "1 gap") // a node without peers counts as cut off
				nodetest.Settle(time.Second)
				bad.want("app/other=1:6")
				bad.run("put config/k 1") // the value that the flags belonged to
				bad.want("app/k=1:0 app/other=1:6")
			})
		})
	}
}

// A consulPair is two nodes with a moved Consul prefix.
type consulPair struct {
	near, far *consulBed
	cut       func() // separates the two nodes
}

func newConsulPair(bed *testbed, entries string) consulPair {
	server := bed.newAgent("near").withFlags("--server", "--bootstrap-servers", "near")
	agent := bed.newAgent("far", server.bind)
	p := consulPair{server.startWithConsul(), agent.startWithConsul(), func() {
		nodetest.Settle(5 * time.Second)
		bed.cutOff(server.sys.machine.Name(), agent.sys.machine.Name())
	}}
	p.near.write(entries)
	p.near.move(true)
	nodetest.Settle(10 * time.Second)
	return p
}

// healAndWant ends the partition, and checks the keys at both nodes.
func (p consulPair) healAndWant(entries string) {
	p.near.t.Helper()
	p.near.cluster.Net.Heal()
	nodetest.Settle(time.Minute)
	p.near.want(entries)
	p.far.want(entries)
}

// A native write leaves the flags, but a concurrent Consul write replaces them. The value that wins must keep its own.
func TestUndoRestoresFlagsOverConcurrentConsulWrite(t *testing.T) {
	for _, command := range []string{"undo config/db/ --since", "undo config --since", "keyspace rollback config --to"} {
		t.Run(command, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				const before = "app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:4"
				p := newConsulPair(bed, before)
				since := p.near.now()
				p.near.write("app/db/c=1:3 app/db/d=1:9")
				p.near.run("del --prefix config/db/ --yes")
				p.near.run("put config/db/b 2")
				p.cut()
				p.far.write("app/db/a=3:5 app/db/b app/db/c=3:0 app/db/d=3:6")
				nodetest.Settle(time.Second)
				p.near.run(command+" "+since).expect(t, codeOK, " put, 0 deleted, ", " 0 skipped")
				p.healAndWant(before)
			})
		})
	}
}

func TestInterruptedUndoRestoresConsulFlags(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		const before = "app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:4"
		p := newConsulPair(bed, before)
		since := p.near.now()
		p.near.run("del --prefix config/db/ --yes")
		p.near.run("keyspace set config --max-keys 3")
		p.cut()
		p.far.write("app/db/a=3:5")
		nodetest.Settle(time.Second)
		if r := bed.command("undo", "config/db/", "--since", since, "--addr", p.near.api).run(); r.code == codeOK {
			t.Fatalf("the undo has exceeded the limit:\n%s", r.stdout)
		}
		p.near.run("keyspace set config --max-keys 100")
		nodetest.Settle(time.Second)
		p.near.run("undo config/db/ --since " + since)
		p.healAndWant(before)
	})
}

// Wherever an undo stops, each key has the flags of its value. A write that grows is left to the second
// pass, and the keys sort before or after the map of flags.
func TestInterruptedUndoKeepsValuesWithTheirFlags(t *testing.T) {
	for _, command := range []string{"undo config --since", "keyspace rollback config --to", "undo consul/app/ --since"} {
		for _, c := range []struct{ before, wrong string }{
			{"app/a=1:1 app/b=1:2", "app/a=2:7 app/b=2:8"},
			{"app/a=1:1 app/b=1:2", "app/a app/b"},
			{"app/a=long:1 app/b=long:2", "app/a=x:7 app/b=x:8"},
			{"app/a=long:0 app/b=long:0", "app/a=x:7 app/b=x:8"},
			{"app/é=long:1 app/ü=long:2", "app/é=x:7 app/ü=x:8"},
		} {
			t.Run(command+" "+c.before+" "+c.wrong, func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					b := newConsulBed(t, bed, "host-1")
					b.write(c.before)
					b.move(true)
					undo := command + " " + b.now()
					b.write(c.wrong)
					b.run("keyspace set config --rate 1")
					nodetest.Settle(time.Second)
					if r := bed.command(append(strings.Fields(undo), "--timeout", "500ms", "--addr", b.api)...).run(); r.code == codeOK {
						t.Fatalf("the undo was not interrupted:\n%s", r.stdout)
					}
					want := strings.Fields(c.before)[0] // the rate limit admits one write
					if second := strings.Fields(c.wrong)[1]; strings.Contains(second, "=") {
						want += " " + second
					}
					b.want(want)
					b.run("keyspace set config --rate 100")
					nodetest.Settle(time.Second)
					b.run(undo).expect(t, codeOK, "1 put, 0 deleted", " 0 skipped")
					b.want(c.before)
				})
			})
		}
	}
}

// The flags follow the selection of their key, whether or not the undo also selects their map.
func TestUndoSelectsConsulFlagsWithTheirKey(t *testing.T) {
	for _, scope := range []string{"config", "config/db/"} {
		for _, c := range []struct{ name, within, after, option, want, counts string }{
			{"flags", "app/db/a=1:8", "", "", "app/db/a=1:7", "1 put, 0 deleted, 0 equal, 0 skipped"},
			{"recreated", "app/db/a", "app/db/a=1:0", "", "app/db/a=1:0", "0 put, 0 deleted, 0 equal, 1 skipped"},
			{"repeated", "app/db/a=1:0", "app/db/a=1:0", "", "app/db/a=1:0", "0 put, 0 deleted, 0 equal, 1 skipped"},
			{"flags again", "app/db/a=1:8", "app/db/a=1:9", "", "app/db/a=1:9", "0 put, 0 deleted, 0 equal, 1 skipped"},
			{"value later", "app/db/a=1:0", "app/db/a=2:0", "", "app/db/a=2:0", "0 put, 0 deleted, 0 equal, 1 skipped"},
			{"no delete", "app/db/a=1:0", "", "--deletes", "app/db/a=1:0", "0 put, 0 deleted, 0 equal, 0 skipped"},
			{"put and delete", "app/db/a=1:0 app/db/a", "", "--deletes", "app/db/a=1:0", "1 put, 0 deleted, 0 equal, 0 skipped"},
		} {
			t.Run(scope+" "+c.name, func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					b := newConsulBed(t, bed, "host-1")
					b.write("app/db/a=1:7")
					b.move(true)
					since := b.now()
					b.write(c.within)
					until := b.now()
					b.write(c.after)
					args := slices.Concat([]string{"undo", scope, "--since", since, "--until", until, "--addr", b.api}, strings.Fields(c.option))
					if r := bed.command(args...).run(); !strings.Contains(r.stdout+r.stderr, c.counts) {
						t.Errorf("got %s%s, want %s", r.stdout, r.stderr, c.counts)
					}
					b.want(c.want)
				})
			})
		}
	}
}

// A repair that changes only flags also writes their key, or a selection by prefix would miss it.
func TestUndoRevertsRepairOfConsulFlags(t *testing.T) {
	for _, repair := range []string{"undo config/db/ --since TIME", "keyspace rollback config --prefix db/ --to TIME", "import config/db/ FILE"} {
		t.Run(repair, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/db/a=1:7 app/db/b=1:0")
				b.move(true)
				fill := strings.NewReplacer("TIME", b.now(), "FILE", writeFile(t, b.run("export config/db/").stdout))
				b.write("app/db/a=1:0 app/db/b=1:8")
				since := b.now()
				b.run(fill.Replace(repair))
				b.want("app/db/a=1:7 app/db/b=1:0")
				b.run("undo config/db/ --dry-run --since "+since).expect(t, codeOK, "1 (flags 7)", "1 (flags 8)")
				b.run("undo config/db/ --since " + since)
				b.want("app/db/a=1:0 app/db/b=1:8")
			})
		})
	}
}

// A page that the rate limit ends early leaves its other keys, with their flags, to the next page.
func TestThrottledUndoRestoresConsulFlags(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		const before = "app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:4"
		p := newConsulPair(bed, before)
		since := p.near.now()
		p.near.write("app/db/a app/db/b app/db/c app/db/d")
		p.near.run("keyspace set config --rate 1")
		p.cut()
		p.near.run("undo config/db/ --since " + since)
		p.healAndWant(before)
	})
}

// The first page waits for the unreachable replica, so the command never learns the name of the undo.
func TestUndoInterruptedInFirstPageNamesItsWrites(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		p := newConsulPair(bed, "app/db/a=1:1")
		since := p.near.now()
		p.near.write("app/db/a")
		p.cut()
		undo := bed.command("undo", "consul/app/db/", "--since", since+"@near", "--addr", p.near.api).start()
		nodetest.Await(t, "the undo has written the key", func() bool { return bed.meshkv("get", "config/db/a", "--addr", p.near.api).code == codeOK })
		p.near.run(p.near.advised(undo.interrupt(), "to see what it has written")).expect(t, codeOK, "db/a", "undo-")
	})
}

// The deleted key has had flags from before a native delete, for which the full keyspace has no room.
func TestUndoFreesFullKeyspaceOfConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:5 app/b=1:1")
		b.move(true)
		b.run("del config/a")
		since := b.now()
		b.write("app/a=2:0 app/junk=" + strings.Repeat("x", 1000) + ":0")
		b.run("keyspace set config --max-bytes 600")
		nodetest.Settle(time.Second)
		b.run("undo config --since " + since)
		b.want("app/b=1:1")
	})
}

func TestUndoRestoresMapOfConsulFlags(t *testing.T) {
	const flags = "config/~meshkv/consul-flags"
	for _, command := range []string{"undo config --since ", "keyspace rollback config --to ", "undo " + flags + " --exact --since "} {
		for _, write := range []string{"del " + flags, "expire " + flags + " 1s", "expire " + flags + " 1m"} {
			t.Run(command+write, func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					b := newConsulBed(t, bed, "host-1")
					b.write("app/a=1:1 app/é=1:2")
					b.move(true)
					since := b.now()
					b.run(write)
					nodetest.Settle(10 * time.Second)
					b.run(command+since).expect(t, codeOK, "1 put, 0 deleted")
					nodetest.Settle(time.Minute)
					b.want("app/a=1:1 app/é=1:2")
				})
			})
		}
	}
}

// After the pause, the sweeper has removed the TTL of the empty map.
func TestUndoRemovesTTLOfEmptyMapOfConsulFlags(t *testing.T) {
	for _, command := range []string{"undo config --since ", "keyspace rollback config --to "} {
		for _, c := range []struct {
			pause time.Duration
			runs  int
		}{{0, 1}, {0, 2}, {10 * time.Second, 2}} {
			t.Run(fmt.Sprintf("%s%+v", command, c), func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					b := newConsulBed(t, bed, "host-1")
					b.write("app/a=1:1 app/é=1:2")
					b.move(true)
					since := b.now()
					b.run("expire config/~meshkv/consul-flags 1m")
					b.write("app/a app/é")
					nodetest.Settle(c.pause)
					for range c.runs {
						b.run(command + since)
					}
					nodetest.Settle(2 * time.Minute)
					b.want("app/a=1:1 app/é=1:2")
				})
			})
		}
	}
}

// The rate limit ends the pages early, so that the later keys are written after the flags have been scanned.
func TestRollbackRevertsConsulFlagsThatChangeMeanwhile(t *testing.T) {
	for _, scope := range []string{"config", "config --prefix db/"} {
		t.Run(scope, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				const before = "app/db/a=1:1 app/db/b=1:2 app/db/w=1:0 app/db/x=1:3 app/db/y=1:4 app/db/z=1:5"
				p := newConsulPair(bed, before)
				since := p.near.now()
				p.near.write("app/db/a app/db/b")
				p.near.run("keyspace set config --rate 1")
				p.cut()
				rollback := bed.command(strings.Fields("keyspace rollback " + scope + " --to " + since + "@near --addr " + p.near.api)...).start()
				nodetest.Await(t, "the first key is back", func() bool { return bed.meshkv("get", "config/db/a", "--addr", p.near.api).code == codeOK })
				p.near.run("keyspace set config --rate 100")
				nodetest.Settle(500 * time.Millisecond)
				p.near.write("app/db/w=1:7 app/db/x=1:8 app/db/y=2:9 app/db/z")
				rollback.wait().expect(t, codeOK, "6 put")
				p.healAndWant(before)
			})
		})
	}
}

// The rate limit admits only the first write, so it stands in for a crash right after that write.
func TestUndoWritesValueAndConsulFlagsAtomically(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		const before = "app/db/a=1:1"
		p := newConsulPair(bed, before)
		since := p.near.now()
		p.near.run("del config/db/a")
		p.cut()
		p.far.write("app/db/a=3:5")
		p.near.run("keyspace set config --rate 1")
		nodetest.Settle(time.Second)
		bed.command("undo", "config/db/", "--since", since, "--addr", p.near.api).run()
		p.healAndWant(before)
	})
}

func TestUndoKeepsConsulFlagsThatWonAConflict(t *testing.T) {
	all := func(entry string) string {
		var entries []string
		for i := range 300 { // only a large map lists the cells of a field in arbitrary order
			entries = append(entries, fmt.Sprintf("app/db/%03d=%s", i, entry))
		}
		return strings.Join(entries, " ")
	}
	for _, winner := range []string{"near", "far"} {
		t.Run(winner, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				p := newConsulPair(bed, all("0:1"))
				first, second := p.near, p.far
				if winner == "near" {
					first, second = second, first
				}
				p.cut()
				first.write(all("1:5"))
				nodetest.Settle(time.Second)
				second.write(all("1:7"))
				p.healAndWant(all("1:7"))
				since := p.near.now()
				p.near.run("del --prefix config/db/ --yes")
				p.near.run("undo config/db/ --yes --since " + since)
				p.near.want(all("1:7"))
			})
		})
	}
}

// The flags that an undo has written again do not keep a second undo from going back further.
func TestSecondUndoRevertsRewrittenConsulFlags(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/k=1:1")
		b.move(true)
		first := b.now()
		b.write("app/k=2:2")
		second := b.now()
		b.run("del config/k")
		b.run("undo config/k --since " + second)
		b.want("app/k=2:2")
		b.run("undo config/k --since " + first + " --until " + second)
		b.want("app/k=1:1")
	})
}

func TestUndoAcrossMoveOfConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1 app/b=1:2 app/stale=1:3")
		since := b.now()
		b.write("app/a")
		b.move(true)
		b.now()
		b.write("app/b=2:4")
		b.run("undo config --since "+since).expect(t, codeOK, "a move of the Consul prefix")
		b.want("app/b=1:2 app/stale=1:3")
		b.followAdvice(b.run("undo consul/app/ --since " + since))
		b.want("app/a=1:1 app/b=1:2 app/stale=1:3")

		since = b.now()
		b.write("app/a")
		b.move(false)
		b.followAdvice(b.run("undo consul/app/ --since " + since))
		b.want("app/a=1:1 app/b=1:2 app/stale=1:3")

		// This move replaces the frozen copy.
		b.write("app/b=3:5 app/new=3:6 app/stale")
		since = b.now()
		b.move(true)
		for _, command := range []string{"undo config --since ", "keyspace rollback config --to ", "undo consul --since ", "undo config/b --since "} {
			b.run(command + since)
			b.want("app/a=1:1 app/b=3:5 app/new=3:6")
		}
	})
}

// The move creates the eventual keyspace, which thus has no state at the given time.
func TestFailedRollbackBeyondMoveGivesAdvice(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/db/a=1:1 app/web/a=1:2")
		since := b.now()
		nodetest.Settle(time.Minute)
		b.move(true)
		for _, to := range []string{"61s", since} {
			b.write("app/db/a app/web/a=2:3")
			r := bed.meshkv("keyspace", "rollback", "consul", "--prefix", "app/db/", "--to", to, "--addr", b.api)
			r.expect(t, codeError, "no history of keyspace config")
			b.followAdvice(r)
			b.want("app/db/a=1:1 app/web/a=2:3")
		}
	})
}

// followAdvice runs the export and the import that r names.
func (b *consulBed) followAdvice(r result) {
	b.t.Helper()
	advice := regexp.MustCompile(`run: meshkv (export .*) > FILE && meshkv (import .*)`).FindStringSubmatch(r.stderr)
	if advice == nil {
		b.t.Fatalf("no advice in %s", r.stderr)
	}
	b.run(strings.Replace(advice[2], "FILE", writeFile(b.t, b.run(advice[1]).stdout), 1))
}

func TestAdviceAcrossMoveCoversOnlySelection(t *testing.T) {
	for _, c := range []struct {
		moves, keys string // the moves go over (e) or back (s), and the mistake is at the bar
	}{{"|e", "consul/app/db/"}, {"|e", "config/db/"}, {"e|s", "consul/app/db/"}, {"e|se", "config/db/"}, {"|es", "consul/app/db/"}} {
		t.Run(c.moves+" "+c.keys, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b, since := newConsulBed(t, bed, "host-1"), ""
				b.write("app/db/=f:1 app/db/a=1:2 app/web=1:3 other=1:4")
				for _, step := range c.moves {
					if step != '|' {
						b.move(step == 'e')
						continue
					}
					since = b.now()
					b.write("app/db/ app/db/a app/web=2:5 other=2:6")
				}
				b.followAdvice(b.run("undo " + c.keys + " --since " + since))
				b.want("app/db/=f:1 app/db/a=1:2 app/web=2:5 other=2:6")
			})
		})
	}
}

func TestUndoAdvisesClientThatCannotReadFences(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin, newClient := newSecuredConsulBed(t, bed)
		limited := newClient("--read consul/app/ --write consul/app/ --read config --write config")
		limited.run("put consul/app/db/a 1")
		limited.run("put consul/app/db/b 2")
		since := admin.now()
		limited.run("del consul/app/db/a")
		admin.move(true)
		admin.now()
		limited.run("del config/db/b")

		r := limited.run("undo consul/app/db/ --since " + since)
		advice := regexp.MustCompile(`has moved to .* repeat the command as: meshkv (.*)`).FindStringSubmatch(r.stderr)
		if advice == nil {
			t.Fatalf("no advice in %s", r.stderr)
		}
		r = limited.run(advice[1])
		limited.run("get config/db/b").expect(t, codeOK, "2")
		limited.followAdvice(r)
		limited.run("get config/db/a").expect(t, codeOK, "1")

		newClient("--read consul/app/ --write consul/app/").run("undo consul/app/ --since "+since).expect(t, codeOK, "which this client cannot see")
	})
}

// A key with a reserved name under the prefix would prevent the next move.
func TestAdviceAcrossMoveOmitsPushes(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1")
		b.move(true)
		b.run("put config/~meshkv/files/site/push 1")
		since := b.now()
		b.write("app/a")
		b.move(false)
		b.followAdvice(b.run("undo consul/app/ --since " + since))
		b.want("app/a=1:1")
	})
}

func TestUndoOfConsulKeysIgnoresEarlierCopy(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1")
		b.run("put config/stale 1")
		since := b.now()
		b.run("del config/stale")
		b.now()
		b.move(true)
		for _, command := range []string{"undo consul/app/ --since ", "keyspace rollback consul --prefix app/ --to "} {
			b.now()
			b.write("app/a=2:2")
			b.run(command + since)
			b.want("app/a=1:1")
		}
	})
}

// advised returns the command that r names after the given words.
func (b *consulBed) advised(r result, words string) string {
	b.t.Helper()
	advice := regexp.MustCompile(words + `.*: meshkv (.*)`).FindStringSubmatch(r.stderr)
	if advice == nil {
		b.t.Fatalf("no advice in %s", r.stderr)
	}
	return advice[1]
}

func TestUndoOfCopyNamesRepairOfConsulKeys(t *testing.T) {
	for _, thaw := range []bool{false, true} {
		t.Run(fmt.Sprint("thaw=", thaw), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/db/a=1:1 app/web=1:2")
				b.move(true)
				since := b.now()
				b.write("app/db/a=bad:3 app/web=2:4")
				b.move(false)
				if thaw {
					b.run("keyspace thaw config")
				}
				r := b.run("undo config/db/ --since " + since)
				r.expect(t, codeOK, "1 put", "changes only the copy")
				b.followAdvice(r)
				b.want("app/db/a=1:1 app/web=2:4")

				since = b.now()
				b.write("app/db/a=bad:3")
				r = b.run("undo config/db/ --since " + since)
				if !thaw {
					b.run(b.advised(r, "To repair"))
					b.want("app/db/a=1:1 app/web=2:4")
				} else if strings.Contains(r.stderr, "warning") {
					t.Errorf("an ordinary keyspace gets a warning: %s", r.stderr)
				}
			})
		})
	}
}

func TestRollbackBeyondMoveListsStaleKeys(t *testing.T) {
	for _, command := range []string{"keyspace rollback config --to ", "undo config --since "} {
		t.Run(command, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/a=1:1")
				for _, key := range []string{"a", "stale", "~meshkv/other"} {
					b.run("put config/" + key + " old")
				}
				since := b.now()
				b.run("del --prefix --yes config/")
				b.now()
				b.move(true)
				b.now()
				b.write("app/a=2:2")
				r := b.run(command + since)
				b.want("app/a=1:1")
				if !regexp.MustCompile(`skip +stale .*beyond a move`).MatchString(r.stdout) {
					t.Errorf("the stale key is not listed:\n%s", r.stdout)
				}
				b.run("get config/~meshkv/other").expect(t, codeOK, "old")
			})
		})
	}
}

func TestReadsOfPastNameKeyspaceOfConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/db/a=1:1")
		since := b.now()
		b.move(true)
		moved := b.now()
		b.write("app/db/a=second:2")
		at := b.now()
		for _, back := range []bool{false, true} {
			if back {
				b.move(false)
			}
			r := bed.command("get", "consul/app/db/a", "--at", at, "--addr", b.api).run()
			r.expect(t, codeNotFound)
			b.run(b.advised(r, "was in keyspace config")).expect(t, codeOK, "second")
			for _, start := range []string{since, moved} {
				r = b.run("history consul/app/db/ --since " + start)
				if strings.Contains(r.stderr, "meshkv undo") || start == since && !strings.Contains(r.stdout, "(move)") {
					t.Errorf("the move looks like a client's change:\n%s%s", r.stdout, r.stderr)
				}
				b.run(b.advised(r, "for the changes there")).expect(t, codeOK, "second")
			}
		}
		b.now()
		b.write("app/db/a")
		b.run("history consul/app/db/ --since "+since).expect(t, codeOK, "meshkv undo consul/app/db/a")
	})
}

func TestAdviceForMovedPrefixKeepsSelection(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1 ap=1:0")
		since := b.now()
		b.write("app/a=2:2")
		b.move(true)
		b.run("keyspace rollback consul --dry-run --nx-keys --to "+since).expect(t, codeOK, "--nx-keys --dry-run")
		b.run("undo consul --merge --since "+since).expect(t, codeOK, "--merge")
		if r := b.run("undo consul/ap --exact --since " + since); strings.Contains(r.stderr, "warning") {
			t.Errorf("a key outside the prefix gets a warning: %s", r.stderr)
		}
		if r := b.run("undo consul/app/ --since " + since); strings.Contains(r.stdout, "repeat the command") {
			t.Errorf("the reason leads back to the same command: %s", r.stdout)
		}
	})
}

// A Consul client deletes a key that a native delete has already removed, and thereby only its flags.
func TestUndoRestoresFlagsThatWereRemovedAfterTheirKey(t *testing.T) {
	for _, scope := range []string{"config/db/", "config"} {
		t.Run(scope, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/db/a=1:1 app/db/b=1:2 app/é=1:3")
				b.move(true)
				since := b.now()
				b.run("del --prefix config/db/ --yes")
				b.write("app/é=2:4")
				until := b.now()
				b.write("app/db/a")
				b.run("undo "+scope+" --since "+since+" --until "+until).expect(t, codeOK, " put, 0 deleted, 0 equal, 0 skipped")
				if scope == "config" {
					b.want("app/db/a=1:1 app/db/b=1:2 app/é=1:3")
				} else {
					b.want("app/db/a=1:1 app/db/b=1:2 app/é=2:4")
				}
			})
		})
	}
}

func TestUndoOfConsulPrefixKeepsNativeKeys(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1")
		b.move(true)
		since := b.now()
		b.write("app/a=2:2")
		b.run("counter add config/hits 5")
		b.run("undo consul/app/ --since " + since)
		b.want("app/a=1:1")
		if r := b.run("counter get config/hits"); r.stdout != "5\n" {
			t.Errorf("got the counter %q, want 5", r.stdout)
		}
	})
}

// One burst of the map would cover the flags of unrelated keys.
func TestHistoryOffersNoUndoOfConsulFlags(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/web/a=1:1 app/db/x=1:2")
		b.move(true)
		since := b.now()
		b.write("app/web/a")
		nodetest.Settle(100 * time.Millisecond)
		b.write("app/db/x=2:5")
		r := b.run("history config --since " + since)
		commands := regexp.MustCompile(`meshkv undo \S+`).FindAllString(r.stdout+r.stderr, -1)
		if want := []string{"meshkv undo config/db/x", "meshkv undo config/web/a"}; !slices.Equal(commands, want) {
			t.Errorf("history offers %q, want %q", commands, want)
		}
	})
}

func TestUndoOfFlagsMapKeepsFlagsOfUnselectedKeys(t *testing.T) {
	for _, command := range []string{"undo config/~meshkv/consul-flags --exact --since ", "keyspace rollback config --prefix ~meshkv/ --to "} {
		t.Run(command, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				const after = "app/b=2:5 app/c=1:3 app/d=1:6"
				b := newConsulBed(t, bed, "host-1")
				b.write("app/a=1:1 app/b=1:2 app/c=1:3")
				b.move(true)
				since := b.now()
				b.write("app/a app/b=2:5 app/d=1:6")
				b.run(command + since)
				b.want(after)

				since = b.now()
				b.run("put config/c 1") // leaves the flags
				b.run("del config/~meshkv/consul-flags")
				b.run(command + since)
				b.want(after)
			})
		})
	}
}

// dropFence leaves the mount of app/ without a fence, as version 0.5 does when it recreates the keyspace.
func (b *consulBed) dropFence() {
	b.t.Helper()
	const key = strongprogram.FenceKey + "app/"
	steps := []strongprogram.Step{{Op: strongprogram.OpSet, Key: key, LockIndex: strongprogram.FenceMark}, {Op: strongprogram.OpDelete, Key: key}}
	conn := bulk.Conn{Caller: b.dial(b.api, "")}
	if _, err := conn.StrongCall(b.t.Context(), "consul", &client.StrongCall{Kind: client.CallProgram, Program: &strongprogram.Program{Steps: steps}}); err != nil {
		b.t.Fatal(err)
	}
}

func TestUndoFollowsPrefixAfterRemoval(t *testing.T) {
	for _, recreate := range []string{"keyspace create consul --mode strong", "put consul/other 1"} {
		for _, command := range []string{"undo consul/app/ --since ", "keyspace rollback consul --prefix app/ --to "} {
			t.Run(recreate+" "+command, func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					const before = "app/a=1:1 app/b=1:2"
					b := newConsulBed(t, bed, "host-1")
					b.write(before)
					b.move(true)
					since := b.now()
					b.write("app/a")
					b.run("keyspace rm consul --yes")
					b.run(recreate)
					b.write("app/b=2:5 other")
					bed.meshkv("put", "consul/app/native", "1", "--addr", b.api).expect(t, codeConflict, "has moved")
					if r := b.run(command + since); strings.Contains(r.stderr, "warning") {
						t.Errorf("unexpected warning: %s", r.stderr)
					}
					b.want(before)
					b.move(false)
					b.want(before)
				})
			})
		}
	}
}

func TestRepairsWarnOfUnfencedPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		const before, warning = "app/a=1:1 app/b=1:2", "has no record of that"
		b := newConsulBed(t, bed, "host-1")
		wantNoWarning := func(command string) {
			t.Helper()
			if r := b.run(command); strings.Contains(r.stderr, warning) {
				t.Errorf("%s warns: %s", command, r.stderr)
			}
		}
		b.write(before)
		backup := filepath.Join(t.TempDir(), "backup")
		b.run("backup " + backup)
		b.move(true)
		saved := writeFile(t, b.run("export config").stdout)
		wantNoWarning("export consul")
		b.dropFence()
		b.run("restore --wins missing --no-epoch "+backup).expect(t, codeOK, "2 keys put", "will not see", warning)
		b.run("del --prefix consul/app/ --yes")
		since := b.now()
		b.write("app/a app/b=2:5")
		for _, command := range []string{
			"undo consul/app/ --since " + since, "undo consul --since " + since, "keyspace rollback consul --prefix app/ --to " + since,
			"history consul/app/ --since " + since, "export consul", "export consul/app/ --at " + since,
		} {
			b.run(command).expect(t, codeOK, warning, "meshkv keyspace set config --consul-prefix app/")
		}
		b.run("import consul/app/ "+saved).expect(t, codeOK, "2 put", "will not see", warning)
		b.run("del --prefix consul/app/ --yes")
		wantNoWarning("export --all")
		wantNoWarning("undo consul/other/ --since " + since)
		b.run("undo config/ --since " + since)
		b.want(before)

		b.move(true)
		since = b.now()
		b.write("app/a app/b=2:5")
		wantNoWarning("undo consul/app/ --since " + since)
		b.want(before)
		b.write("app/b=2:5")
		b.run("import consul/app/ " + saved)
		b.want(before)

		b.move(false)
		b.run("keyspace thaw config")
		b.run("keyspace set config --consul-prefix app/ --consul-keyspace other")
		wantNoWarning("export consul")
	})
}

func TestImportKeepsSavedMountWithoutFence(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1 other=1:0")
		b.move(true)
		before := writeFile(t, b.run("export --all").stdout)
		b.dropFence()
		b.run("del consul/other")
		b.run("put consul/app/native 1")
		after := writeFile(t, b.run("export --all").stdout)
		b.write("app/a=2:5")
		b.run("import --all " + after) // it has the native key, which is equal
		b.write("app/a=2:5")
		b.run("import --all "+before).expect(t, codeOK, "has no record of that")
		b.run("get consul/other").expect(t, codeOK, "1")
		bed.meshkv("get", "consul/app/a", "--addr", b.api).expect(t, codeNotFound)
		b.run("get config/a").expect(t, codeOK, "1")
	})
}
