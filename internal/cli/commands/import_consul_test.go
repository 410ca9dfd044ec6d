package commands

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// Version 0.5 exports a strong keyspace without naming its moved prefixes.
func TestPruneKeepsPrefixThatOldExportOmits(t *testing.T) {
	for _, age := range []time.Duration{0, 3 * time.Hour} { // the history covers an hour
		t.Run(age.String(), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/a=1:1 other=old:0")
				b.move(true)
				at, err := time.Parse(time.RFC3339, b.now())
				if err != nil {
					t.Fatal(err)
				}
				header := fmt.Sprintf(`{"format":"meshkv-export/1","keyspace":"consul","node":"host-1","at":%q}`, at.Add(-age).Format(time.RFC3339))
				_, rest, _ := strings.Cut(b.run("export consul").stdout, "\n")
				b.move(false)
				b.write("new=1:0")
				b.run("import consul --prune --force "+writeFile(t, header+"\n"+rest)).expect(t, codeOK, "1 deleted")
				b.want("app/a=1:1 other=old:0")
			})
		})
	}
}

// An export says that no prefix had moved, so the import needs no history.
func TestPruneEmptiesPrefixThatHadMovedBack(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=stale:1 other=1:0")
		b.move(true)
		b.move(false)
		b.write("app/a")
		export := writeFile(t, b.run("export consul").stdout)
		b.write("app/b=2:0")
		b.now()
		b.run("keyspace set consul --history 0")
		b.run("import consul --prune "+export).expect(t, codeOK, "1 deleted")
		b.want("other=1:0")
	})
}

func TestPruneKeepsPrefixThatWasExportedWithoutFence(t *testing.T) {
	for _, all := range []bool{false, true} {
		t.Run(fmt.Sprint("all=", all), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b, operand := newConsulBed(t, bed, "host-1"), "consul"
				if all {
					operand = "--all"
				}
				b.write("app/a=1:1 other=1:0")
				b.move(true)
				b.dropFence()
				b.now()
				export := writeFile(t, b.run("export "+operand).stdout)
				b.now()
				b.move(true)
				b.move(false)
				b.write("new=1:0")
				b.run("import --prune " + operand + " " + export)
				b.want("app/a=1:1 other=1:0")
			})
		})
	}
}

// exportAsOf returns the file of an export. If old is true, the file names no Consul prefixes, like that of version 0.5.
func (b *consulBed) exportAsOf(old bool, operand string) string {
	b.now()
	defer b.now()
	export := b.run("export " + operand).stdout
	if old {
		export = regexp.MustCompile(`,"consul":\[[^]]*\]`).ReplaceAllString(export, "")
	}
	return writeFile(b.t, export)
}

func TestImportFindsMovedPrefixInAnyExport(t *testing.T) {
	const saved = "app/a=good:5 app/b=good:0 other=1:0"
	for _, c := range []struct{ old, history bool }{{false, false}, {true, true}, {true, false}} {
		for _, operand := range []string{"--all", "consul/app/"} {
			for _, movedBack := range []bool{false, true} {
				t.Run(fmt.Sprintf("%+v,%s,movedBack=%t", c, operand, movedBack), func(t *testing.T) {
					runTestbed(t, func(t *testing.T, bed *testbed) {
						b := newConsulBed(t, bed, "host-1")
						b.write(saved)
						b.move(true)
						file := b.exportAsOf(c.old, "--all")
						if movedBack {
							b.move(false)
						}
						b.write("app/a=bad:0 app/b app/new=bad:0")
						if !c.history {
							b.run("keyspace set consul --history 0")
						}
						res := b.run("import --force --prune " + operand + " " + file)
						if c.old && movedBack && operand == "--all" {
							res.expect(t, codeOK, "meshkv import consul/app/ FILE")
							b.run("import --force --prune consul/app/ " + file)
						} else if strings.Contains(res.stderr, "warning") {
							t.Errorf("the import has warned: %s", res.stderr)
						}
						b.want(saved)
					})
				})
			}
		}
	}
}

func TestOldExportOfFrozenKeyspaceRestoresServedKeys(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1 other=1:0")
		b.move(true)
		b.run("keyspace freeze config")
		file := b.exportAsOf(true, "--all")
		b.run("keyspace thaw config")
		b.write("app/a=bad:0")
		b.run("import --all --force "+file).expect(t, codeOK, "may bring back deleted ones")
		b.want("app/a=1:1 other=1:0")
	})
}

func TestImportOfServingKeyspaceNeedsNoServer(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.newAgent("host-1").withFlags("--server", "--bootstrap-servers", "host-1")
		b := server.startWithConsul()
		b.run("keyspace create accounts --mode strong")
		b.run("put config/native 1")
		b.write("app/a=before:0")
		files := map[string]string{"before": b.exportAsOf(false, "--all")}
		b.move(true)
		b.write("app/a=after:0")
		files["after"] = b.exportAsOf(true, "--all")
		agent := &consulBed{testbed: bed, t: t, api: bed.newAgent("host-2", server.bind).start().http}
		agent.run("keyspace join config")
		b.now()
		server.kill()
		b.now()
		for _, value := range []string{"before", "after"} {
			agent.run("put config/a bad")
			agent.run("import config --force " + files[value])
			agent.run("get config/a").expect(t, codeOK, value)
		}
	})
}

func TestImportByRestrictedClientNeedsNoServer(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.newAgent("host-1").withFlags("--init").start()
		admin := &consulBed{testbed: bed, t: t, api: server.socket()}
		admin.run("keyspace create accounts --mode strong")
		admin.run("keyspace create consul --mode strong")
		admin.run("put consul/app/a saved")
		admin.run("put config/native 1")
		file := admin.exportAsOf(false, "--all")
		admin.move(true)
		admin.move(false)
		frozenCopy := admin.exportAsOf(false, "--all")
		admin.move(true)
		admin.run("put config/a live")
		admin.run("put config/native 2")
		token := strings.TrimSpace(admin.run("token repairs -o raw --read * --write config").stdout)
		agent := bed.newAgent("host-2", server.joinLine()).start()
		restricted := &consulBed{testbed: bed, t: t, api: "https://" + agent.http, env: map[string]string{accessTokenEnv: token}}
		bed.meshkv("keyspace", "join", "config", "--addr", agent.socket()).expect(t, codeOK, "")
		admin.now()
		server.kill()
		admin.now()
		restricted.run("import config --prune "+file).expect(t, codeOK, "1 put, 0 deleted", "when the servers are back")
		bed.command("import", "config", frozenCopy, "--addr", restricted.api).withEnv(restricted.env).run().expect(t, codeUnavailable, "not reachable")
		restricted.run("get config/a").expect(t, codeOK, "live")
	})
}

func TestPruneByOldExportKeepsPrefixInAnotherKeyspace(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.run("put newer/native 1")
		b.write("app/a=1:1 other=1:0")
		b.move(true)
		file := b.exportAsOf(true, "--all")
		b.move(false)
		b.run("keyspace set newer --consul-prefix app/")
		b.write("app/a=live:0 app/native=bad:0")
		b.run("import --all --prune --force "+file).expect(t, codeOK, `skipped the keys under "app/"`)
		b.want("app/a=live:0 app/native=1:0 other=1:0")
	})
}

func TestPruneByOldExportKeepsOnlyNestedPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.run("put newer/native 1")
		b.write("app/a=1:0 app/db/k=1:0")
		b.run("keyspace set config --consul-prefix app/db/")
		file := b.exportAsOf(true, "--all")
		b.move(false)
		b.run("keyspace set newer --consul-prefix app/")
		b.write("app/junk=1:0")
		b.run("import --all --prune --force " + file)
		b.want("app/a=1:0 app/db/k=1:0 app/native=1:0")
	})
}

func TestOldExportLeadsToPrefixInAnotherKeyspace(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1 other=1:0")
		b.move(true)
		file := b.exportAsOf(true, "--all")
		b.move(false)
		b.run("keyspace set newer --consul-prefix app/")
		b.write("app/a=bad:0")
		b.run("import --all --force "+file).expect(t, codeOK, "meshkv import consul/app/ FILE")
		b.run("import consul/app/ --force " + file)
		b.want("app/a=1:1 other=1:0")
	})
}

func TestOldExportOfOtherClusterLeavesPrefixAlone(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		other, b := newConsulBed(t, bed, "other"), newConsulBed(t, bed, "host-1")
		other.write("other=1:0")
		other.run("put config/native 1")
		b.write("app/a=1:1")
		b.move(true)
		file := other.exportAsOf(true, "--all")
		b.move(false)
		b.run("import consul --force --prune " + file)
		b.want("app/a=1:1 other=1:0")
	})
}

func TestOldExportOfStrongKeyspaceListsNoServedKeys(t *testing.T) {
	for _, history := range []string{"1h", "0"} {
		t.Run(history, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/a=1:1 other=1:0")
				b.move(true)
				file := b.exportAsOf(true, "consul")
				b.run("keyspace set consul --history " + history)
				res := b.run("import consul --force --prune " + file)
				res.expect(t, codeOK, "stay as they are")
				if strings.Contains(res.stderr, "meshkv del") {
					t.Errorf("the import suggests a deletion: %s", res.stderr)
				}
			})
		})
	}
}

func TestTransferSaysWhereConsulKeysAre(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1 other=1:0")
		before := b.exportAsOf(false, "consul")
		b.run("import consul/app/ --dry-run "+before).expect(t, codeOK, "a prefix does not select keys")
		b.move(true)
		bed.meshkv("import", "consul/app/", before, "--prune", "--addr", b.api).expect(t, codeConflict, "meshkv import consul FILE")
		b.run("export consul").expect(t, codeOK, `lacks the keys under "app/"`)
		file, strong, all := b.exportAsOf(false, "config"), b.exportAsOf(false, "consul"), b.exportAsOf(false, "--all")
		b.move(false)
		for prefix, export := range map[string]string{"consul/app/": strong, "consul/app/db/": all} {
			bed.meshkv("import", prefix, export, "--prune", "--addr", b.api).expect(t, codeUsage, "load a file that has config with 'meshkv import consul/app/ FILE'")
		}
		b.write("app/a")
		b.run("import config "+file).expect(t, codeOK, "meshkv import consul/app/ FILE")
		b.run("import consul/app/ " + file)
		b.want("app/a=1:1 other=1:0")
	})
}

func TestImportIntoFrozenCopyLeadsToConsulKeys(t *testing.T) {
	for _, old := range []bool{false, true} {
		t.Run(fmt.Sprint("old=", old), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/a=1:1 other=1:0")
				b.move(true)
				earlier, strong := b.exportAsOf(old, "config"), b.exportAsOf(old, "consul")
				b.write("app/a=2:1")
				equal := b.exportAsOf(old, "config")
				b.move(false)
				b.write("app/a=bad:0")

				res := b.run("import --force config " + equal)
				res.expect(t, codeOK, "meshkv import consul/app/ FILE")
				if strings.Contains(res.stderr, "--consul-prefix") {
					t.Errorf("the import advises a move, which would replace the copy: %s", res.stderr)
				}
				bed.meshkv("import", "--force", "config", earlier, "--addr", b.api).expect(t, codeConflict, "meshkv import consul/app/ FILE")
				bed.meshkv("import", "--force", "config/db/", earlier, "--addr", b.api).expect(t, codeConflict, "meshkv import consul/app/db/ FILE")
				bed.meshkv("import", "--force", "--prune", "consul/app/", strong, "--addr", b.api).expect(t, codeUsage, "load a file that has config")
				b.run("import --force consul/app/ " + earlier)
				b.want("app/a=1:1 other=1:0")
			})
		})
	}
}

// The advice must not spread the stale keys of the copy that a move back has left.
func TestRepairOfCopyLeadsToSavedKeysOnly(t *testing.T) {
	for _, c := range []struct{ save, repair, advice, follow string }{
		{"backup FILE", "restore FILE --keyspaces config --wins missing",
			"'meshkv restore FILE --keyspaces config --as NAME', then 'meshkv export NAME > COPY && meshkv import consul/app/ COPY'", ""},
		{"config", "import config FILE --force", "run 'meshkv import consul/app/ FILE'", "import consul/app/ FILE --force"},
		{"--all", "import config FILE --force", "run 'meshkv import consul FILE --dry-run'", "import consul/app/ FILE --force"},
	} {
		t.Run(c.save, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b, file := newConsulBed(t, bed, "host-1"), filepath.Join(t.TempDir(), "backup")
				run := func(command string) result { return b.run(strings.Replace(command, "FILE", file, 1)) }
				b.write("app/a=good:1")
				b.move(true)
				if strings.HasPrefix(c.save, "backup") {
					run(c.save)
				} else {
					file = b.exportAsOf(true, c.save)
				}
				b.write("app/gone=1:0 app/password=old:0")
				b.move(false)
				b.write("app/a app/gone app/password=new:0")
				b.run("keyspace thaw config")

				res := run(c.repair)
				res.expect(t, codeOK, c.advice)
				if strings.Contains(res.stderr, "--consul-prefix") {
					t.Errorf("the command advises a move, which would serve the stale keys: %s", res.stderr)
				}
				if c.save == "--all" {
					run("import consul FILE --dry-run --force").expect(t, codeOK, "meshkv import consul/app/ FILE")
				}
				if c.follow != "" {
					run(c.follow)
				} else {
					run("restore FILE --keyspaces config --as saved")
					b.run("import consul/app/ " + b.exportAsOf(false, "saved"))
				}
				b.want("app/a=good:1 app/password=new:0")

				if res := b.run("import config " + b.exportAsOf(false, "config")); strings.Contains(res.stderr, "warning") {
					t.Errorf("the import of a later export warns: %s", res.stderr)
				}
			})
		})
	}
}

// An import of such a file under the prefix would put all of the strong keyspace there.
func TestExportFromBeforeMoveLeadsToNoImportUnderPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.run("put config/native 1")
		b.write("secret=1:0")
		file := b.exportAsOf(false, "--all")
		b.move(true)
		b.move(false)
		b.run("import config "+file).expect(t, codeOK, "run 'meshkv import consul FILE --dry-run'")
		if res := b.run("import consul --dry-run " + file); strings.Contains(res.stderr, "consul/app/") {
			t.Errorf("the dry run advises an import under the prefix: %s", res.stderr)
		}
	})
}

func TestImportBeforeFirstConsulEndpointLeadsToStrongKeyspace(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		old := newConsulBed(t, bed, "old")
		old.write("app/a=1:1 secret=1:0")
		old.move(true)
		old.run("counter add config/hits 1")
		file := old.exportAsOf(false, "--all")
		agent := bed.newAgent("new").withFlags("--server", "--bootstrap-servers", "new").start()
		b := &consulBed{testbed: bed, t: t, api: agent.http}
		b.run("import consul/app/ --dry-run "+file).expect(t, codeOK, "1 would be put", "come from the saved keyspace config")
		b.run("import config "+file).expect(t, codeOK, "'meshkv keyspace create consul --mode strong && meshkv import consul/app/ FILE'")
		b.run("keyspace create consul --mode strong")
		b.run("import consul/app/ " + file)
		agent.stop()
		agent.startWithConsul().want("app/a=1:1")
	})
}

func TestImportUnderPrefixOfOnlyDataTypesChangesNothing(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("other=1:0")
		b.move(true)
		b.run("counter add config/hits 1")
		bed.meshkv("import", "consul/app/", b.exportAsOf(false, "config"), "--addr", b.api).expect(t, codeError, "contains no keys")
		b.want("other=1:0")
	})
}

func TestOldExportInNewClusterLeadsToMove(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		old, b := newConsulBed(t, bed, "old"), newConsulBed(t, bed, "new")
		old.write("app/a=1:0 other=1:0")
		old.move(true)
		b.run("import --all --force "+old.exportAsOf(true, "--all")).expect(t, codeOK, "meshkv keyspace set KS --consul-prefix PREFIX/")
		b.move(true)
		b.want("app/a=1:0 other=1:0")
	})
}

func TestExportOfPrefixSaysWhatItsClientCannotSee(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin, newClient := newSecuredConsulBed(t, bed)
		admin.run("put consul/app/a 1")
		admin.run("keyspace create orders --mode strong")
		admin.run("put orders/app/a 1")
		before := admin.now()
		admin.move(true)
		both := newClient("--read consul/app/ --read orders/app/ --read config")
		for _, partial := range []string{"consul/app/", "consul/app/ --at " + admin.now()} {
			both.run("export "+partial).expect(t, codeOK, `"partial":true`, "they are in keyspace config")
		}
		for _, complete := range []string{"orders/app/", "consul/app/ --at " + before} {
			if export := both.run("export " + complete).stdout; strings.Contains(export, `"partial"`) {
				t.Errorf("the export of %s is partial: %s", complete, export)
			}
		}
		newClient("--read consul/app/").run("export consul/app/").expect(t, codeOK, "cannot tell whether the export lacks")
		newClient("--read config/db/").run("export config/db/").expect(t, codeOK, "lacks the keys' flags")
	})
}
