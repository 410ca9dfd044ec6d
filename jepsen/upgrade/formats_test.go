package upgrade

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/refusal"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A format is something that one version of meshkv writes, and another version reads.
// Declarations are written as PACKAGE.NAME; see [source.describe].
type format struct {
	name string
	// number is PACKAGE.EXPRESSION for the newest number that the code writes, or [replicated].
	// It is empty if the file has no room for a number. Such a file has format 1 forever, and a
	// new layout needs a new file name.
	number string
	files  string   // a regular expression for the format's paths in a data directory
	json   []string // the declarations that are stored as JSON
	binary []string // the declarations that a codec of our own stores
	// ignores matches the JSON fields that belong to another format, such as "description". The readers of this
	// number skip them.
	ignores string
	layout  string // a regular expression for a whole file, if no declaration describes it
}

// replicated is the number of a record that nodes exchange through a keyspace. It stands for
// the protocol level at which the record last changed.
const replicated = "protocol level"

var formats = []format{
	{name: "export", number: "internal/cli/transfer.exportFormat", ignores: `^\.(consul|history|own_log|pools|quota|voters)\b`,
		json: []string{"internal/cli/transfer.exportHeader", "internal/cli/transfer.exportLine", "client.Verb"}},
	{name: "backup", number: "internal/backup.Format", files: `removed/[^#]+(#\w+){4}(#nx)?`, ignores: `^\.(consul|group|history)\b`,
		json:   []string{"internal/backup.Head", "internal/backup.Keyspace", "internal/backup/describe.Pool", "internal/backup.Missing", "internal/backup.Count"},
		binary: []string{"internal/backup.frame*", "client.Change"}},
	{name: "description", json: []string{"internal/backup/describe.Description", "internal/backup/describe.Pool"}},
	{name: "backup-source", json: []string{"internal/backup.Source"}},
	{name: "provenance", number: "internal/model/provenance.format", binary: []string{"internal/model/provenance.Records", "internal/model/provenance.record*"}},

	{name: "store", number: "storage.annotatedFormat", files: `meshkv\.db|wal-\w+\.log`,
		binary: []string{"storage.Batch", "storage.recordHeader", "storage.segmentHeader"}},
	{name: "sync-mark", binary: []string{"storage.syncMark"}},
	{name: "raft-journal", number: "consensus/logstore.formatVersion", files: `strong/raft-log/\d+\.seg`,
		binary: []string{"consensus/logstore.record"}},
	{name: "raft-command", number: "consensus/machine.FenceLevel",
		binary: []string{"consensus/machine.Command", "consensus/machine.kind"}},
	{name: "raft-snapshot", number: "consensus/machine.snapshotVersion + FenceLevel", files: `strong/groups/.+/(state\.bin|meta\.json)`,
		binary: []string{"consensus/machine.recordKind", "consensus/machine.Change", "consensus/machine.Lease", "consensus/machine.claim",
			"consensus/machine.Pool", "consensus/machine.Allocation", "consensus/machine.client", "consensus/machine.timer"}},
	{name: "server-identity", number: "consensus/host.identityFormat", files: `strong/server\.json`,
		json: []string{"consensus/host.identityFile", "consensus/placement.Promise"}},
	{name: "ordered-replica", number: "node/internal/readreplica.headerPrefix", files: `ordered/.+`,
		binary: []string{"client.StrongChange"}},
	{name: "history", number: "internal/base/undolog.format", files: `history/.+`,
		json: []string{"internal/base/undolog.state"}, binary: []string{"internal/base/undolog.record", "internal/base/undolog.fingerprint", "internal/base/undolog.flag*", "internal/base/undolog.frameEnd", "internal/base/undolog.frameSeal"}},
	{name: "service-definition", number: "internal/services.newestStoreFormat", files: `services/\w+\.(json|added)`,
		json: []string{"internal/services.storedDefinition"}},
	{name: "net-state", number: "internal/containernet.stateFormat", json: []string{"internal/containernet.State"}},
	{name: "net-names", number: "internal/containernet.ownNamesFormat", json: []string{"internal/containernet.storedOwnNames"}},
	{name: "net-networks", number: "internal/containernet.ownNetworksFormat", json: []string{"internal/containernet.storedOwnNetworks"}},
	{name: "net-published", number: "internal/containernet.publishedFormat", json: []string{"internal/containernet.publishedNames"}},
	{name: "net-peers", number: "internal/containernet.rosterFormat", json: []string{"internal/containernet.roster"}},
	{name: "files-push", number: "internal/cli/files/plan.LinkFormat",
		json: []string{"internal/cli/files/plan.Push", "internal/cli/files/plan.Index", "internal/cli/files/plan.Report", "internal/cli/files/plan.Erasure", "internal/cli/files/plan.ChunkBytes*"}},
	{name: "files-state", number: "internal/cli/files/livedir.stateFormat", ignores: `^\.live\.(erased|excludes\[\]|extends_wait|kept\[\]|restores_ms|undone\[\]\.\w+) |^\.boot_fallback\b`, json: []string{"internal/cli/files/livedir.storedState"}},
	{name: "files-copy", number: "internal/cli/files/livedir.ledgerFormat", json: []string{"internal/cli/files/livedir.ledger"}},

	{name: "finished-erasures", number: "node/internal/erasure.recordFormat", files: `erased`,
		json: []string{"node/internal/erasure.record", "node/internal/erasure.replicaKinds"}},
	{name: "erasure-records", number: replicated, json: []string{"node/internal/system.Erasure", "client.RemovedKeyspace"}},
	{name: "keyspace-links", json: []string{"node/internal/system.Link"}, binary: []string{"node/internal/system.linksPrefix*"}},
	{name: "removed-names", binary: []string{"node/internal/removed.Dir*", "node/internal/removed.nameLayout*", "node/internal/system.Generation", "node/internal/removed.position"}},
	{name: "removed-cells", number: "internal/backup/original.cellsFormat", files: `removed/.+#(cells|late)-\w+`,
		binary: []string{"internal/backup/original.frameC*", "internal/backup/original.frameLive*", "internal/backup/original.frameEnd*",
			"internal/backup/original.NXKeys*", "internal/backup/original.wholePrefix*", "internal/backup/original.latePrefix*"}},
	{name: "removal-notes", number: "internal/model/reservation.format", binary: []string{"internal/model/reservation.Kind", "internal/model/reservation.headerBytes*", "internal/model/reservation.entryBytes*",
		"node/internal/system.seenPrefix*", "node/internal/system.deliberatePrefix*", "node/internal/system.reservedPrefix*", "node/internal/system.restoredPrefix*",
		"node/internal/system.stubsPrefix*", "node/internal/system.mergedPrefix*", "node/internal/system.releasedPrefix*", "node/internal/system.movingPrefix*",
		"node/internal/system.retainedSetting*",
		"internal/model/reservation.blocksFormat*", "internal/model/reservation.blockBytes*"}},
	{name: "counter-repair", number: "internal/reversal.format", binary: []string{"internal/reversal.Checkpoint", "crdt.recordInc*", "crdt.plainInc*", "crdt.repairSeq*"}},
	{name: "once-per", binary: []string{"internal/cli/cronlock.KeySuffix*", "internal/cli/cronlock.recordLayout*", "internal/cli/cronlock.Tolerance*"}},
	{name: "security-records", files: `security/records`, binary: []string{"trust.Statement"}},
	{name: "audit-log", files: `audit\.log`, json: []string{"internal/base/audit.Event"}},
	{name: "keyspaces", files: `keyspaces`, json: []string{"node/holdings.Changes"}},
	{name: "early", files: `early`, layout: `(\S+\n)*`},
	{name: "identity", files: `identity`, layout: `node \w+\n(company\n)?(cluster \w+ \w+\n)*`},
	{name: "refused", files: `refused`, layout: `\S+\n(?s).+\n`},
	{name: "incarnation", files: `incarnation`, layout: `\S+ [0-9a-f]+\n`},
	{name: "origins", files: `origins`, layout: `([0-9a-f]+ \S+\n)*`},
	{name: "stopped", files: `stopped`, layout: `([0-9a-f]+\n)*`},
	{name: "known-members", files: `members\.known`, layout: `(seed \S+\n|member \S+ \S+\n)*`},
	{name: "log-end", files: `log-end`, layout: `\S+ \d+ [0-9a-f]{8}\n`},
	{name: "seniority", files: `seniority`, layout: `\d+`},
	{name: "upgraded", files: `upgraded`, layout: `\d+\n`},
	{name: "service-handovers", number: "internal/services.handoversFormat", files: `services/handovers`, json: []string{"internal/services.storedHandovers"}},
	{name: "services-heartbeat", files: `services/heartbeat`, layout: `[-\d]{10}T[:.\d]{12}Z\n`},
	{name: "services-down", files: `services/down`, layout: `(\S*\n)+`},
	{name: "raft-commit", files: `strong/groups/.+/commit`, layout: `(?s).{0,20}`},
	{name: "certificates", files: `security/\w+\.pem`, layout: `(-----BEGIN [A-Z ]+-----\n[^-]+-----END [A-Z ]+-----\n)+`},
	{name: "left", files: `left`, layout: `^`},
	{name: "markers", files: `lock|security/first`, layout: `^`},

	{name: "member-record", number: replicated, json: []string{"node/internal/peers.Record"}},
	{name: "keyspace-registry", number: replicated, json: []string{"node/holdings.Life", "client.KeyspaceSettings"}},
	{name: "registry-keys", number: replicated, binary: []string{"node/internal/system.claimsPrefix*", "node/internal/system.groupMark*", "node/internal/system.extensionMark*",
		"node/internal/system.erasuresPrefix*", "node/internal/system.removalsPrefix*", "node/internal/system.watchedPrefix*"}},
	{name: "seal-records", number: replicated, json: []string{"node/internal/incarnation.absenceRecord", "node/internal/incarnation.proposalRecord",
		"node/internal/incarnation.surveyRecord", "node/internal/incarnation.agreementRecord"}},
	{name: "placement-table", number: replicated, json: []string{"consensus/host.Entry", "consensus/placement.Server"}},
	{name: "mirror-checksums", number: replicated, json: []string{"node/internal/readreplica.checksums"}},
	{name: "service-record", number: replicated, json: []string{"internal/services.record"}},
	{name: "consul-session", number: replicated, json: []string{"internal/endpoint/consul.sessionInfo"}},
	{name: "consul-prefix", number: replicated, json: []string{"internal/format/consulmount.Mount", "internal/format/consulmount.Fence"}},
	{name: "net-records", number: replicated, json: []string{"internal/containernet.Host", "internal/containernet.Tunnel", "internal/containernet.Definition",
		"internal/containernet.question", "internal/containernet.answer"}},
}

func (f format) listPath(number int) string {
	return filepath.Join("testdata", "formats", fmt.Sprintf("%s.%d.txt", f.name, number))
}

// fields returns the field list of the format as the code has it.
func (f format) fields(t *testing.T, src *source) string {
	var lines []string
	if f.layout != "" {
		lines = append(lines, f.files+": "+f.layout)
	}
	for _, name := range f.json {
		lines = append(append(lines, src.describe(t, name, true)...), "")
	}
	if f.ignores != "" {
		lines = slices.DeleteFunc(lines, regexp.MustCompile(f.ignores).MatchString)
	}
	for _, name := range f.binary {
		lines = append(append(lines, src.describe(t, name, false)...), "")
	}
	return strings.TrimSpace(strings.Join(lines, "\n")) + "\n"
}

// The fields of a format do not change while its number stays the same; see testdata/README.md.
func TestFormatsAreFrozen(t *testing.T) {
	src := newSource(t, formats)
	for _, f := range formats {
		t.Run(f.name, func(t *testing.T) {
			got, number := f.fields(t, src), 1
			if f.number == replicated {
				number = f.levelOf(got)
			} else if f.number != "" {
				number = src.number(t, f.number)
			}
			path := f.listPath(number)
			want, err := os.ReadFile(path)
			switch missing := errors.Is(err, fs.ErrNotExist); {
			case missing && os.Getenv("MESH_UPDATE") != "":
				must(t, os.WriteFile(path, []byte(got), 0o644))
			case missing:
				t.Errorf("%s is missing. Make sure that older versions reject or tolerate these fields, and create it with MESH_UPDATE=1:\n%s", path, got)
			case err != nil:
				t.Error(err)
			case got != string(want):
				t.Errorf("the format differs from %s, and so needs a new number\nadded: %q\nremoved: %q", path, linesOnlyIn(got, string(want)), linesOnlyIn(string(want), got))
			}
		})
	}
}

// The table of formats has a row for every frozen list. A row needs a list too, unless its number is
// older than the format's first list.
func TestFormatsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/design/storage.md")
	must(t, err)
	_, table, _ := strings.Cut(string(page), "\n## Format versions\n")
	table, _, _ = strings.Cut(table, "\n## ")
	lists, err := filepath.Glob(filepath.Join("testdata", "formats", "*"))
	must(t, err)

	documented := make(map[string]bool)
	for _, row := range regexp.MustCompile(`(?m)^\| ([^|]+) \| (\d+) \|`).FindAllStringSubmatch(table, -1) {
		number, err := strconv.Atoi(row[2])
		must(t, err)
		for name := range strings.SplitSeq(strings.ReplaceAll(row[1], "`", ""), ", ") {
			i := slices.IndexFunc(formats, func(f format) bool { return f.name == name })
			if i < 0 {
				t.Errorf("the table in storage.md has the format %q, which formats lacks", name)
				continue
			}
			path, hasOlderList := formats[i].listPath(number), false
			for older := range number {
				hasOlderList = hasOlderList || slices.Contains(lists, formats[i].listPath(older))
			}
			if hasOlderList && !slices.Contains(lists, path) {
				t.Errorf("the table in storage.md has %s %d, but %s is missing", name, number, path)
			}
			documented[path] = true
		}
	}
	for _, path := range lists {
		if !documented[path] {
			t.Errorf("the table in storage.md has no row for %s", path)
		}
	}
}

// levelOf returns the protocol level of a replicated record with the given fields: the level of
// its newest list if that still matches, and otherwise the level of this version.
func (f format) levelOf(fields string) int {
	for level := protocol.Latest; level >= 0; level-- {
		if text, err := os.ReadFile(f.listPath(level)); err == nil && string(text) == fields {
			return level
		} else if err == nil {
			break
		}
	}
	return protocol.Latest
}

func linesOnlyIn(text, other string) []string {
	lines := strings.Split(text, "\n")
	for _, line := range strings.Split(other, "\n") {
		if i := slices.Index(lines, line); i >= 0 {
			lines = slices.Delete(lines, i, i+1)
		}
	}
	return lines
}

// Every file that this version leaves in a data directory has a format, and matches its layout.
func TestDataFilesHaveFormats(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s := reopen(t, c, datasets[len(datasets)-1])
		s.call("POST", "/v1/keyspaces/things", `{"join":true}`, new(any))
		s.member.Stop()
		nodetest.Settle(time.Minute) // the server records that the member is down
		s.server.Stop()

		// A node that has not reached its cluster creates provisional keyspaces.
		lone := c.Start(node.Config{Name: "lone", Join: []string{s.server.Host.Addr(7950)}})
		s.request(lone, "", "PUT", "/v1/kv/new/key", "value")
		lone.Stop()
		must(t, refusal.Record(lone.Disk.Dir, lone.Name(), "name taken")) // as the mesh does after a name conflict

		seen := make(map[string]bool)
		for _, m := range []*nodetest.Machine{s.server, s.member, lone} {
			checkDataFiles(t, os.DirFS(m.Disk.Dir), seen)
		}

		// A node of a secured cluster records that it has left.
		s.server.Start()
		s.member.Start()
		nodetest.AwaitReady(t, s.server, s.member)
		must(t, s.member.Node.Leave(t.Context()))
		checkDataFiles(t, os.DirFS(s.member.Disk.Dir), seen)

		for _, f := range formats {
			if f.layout != "" && !seen[f.name] {
				t.Errorf("no node has written a file of format %s", f.name)
			}
		}
	})
}

// checkDataFiles checks the files of one data directory, and adds their formats to seen.
func checkDataFiles(t *testing.T, dir fs.FS, seen map[string]bool) {
	matches := func(pattern, text string) bool { return regexp.MustCompile(`^(` + pattern + `)$`).MatchString(text) }
	must(t, fs.WalkDir(dir, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		i := slices.IndexFunc(formats, func(f format) bool { return matches(f.files, path) })
		if i < 0 {
			t.Errorf("%s has no format; add it to formats", path)
			return nil
		}
		f := formats[i]
		seen[f.name] = true
		text, err := fs.ReadFile(dir, path)
		if f.layout != "" && !matches(f.layout, string(text)) {
			t.Errorf("%s does not match %s; a new layout needs a new file name:\n%q", path, f.layout, text)
		}
		return err
	}))
}
