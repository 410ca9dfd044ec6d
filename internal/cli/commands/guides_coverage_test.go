package commands

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/manual"
)

const checkoutRoot = "../../.."

// blockRunners has an entry for each code block of the README and the installation pages, by section and in order. An
// entry is "DIR TEST" for the test that reads the block from the page and runs it. Text after a semicolon
// names a command of the block that the test leaves out, with the reason.
//
// The tutorial needs no entries: TestTutorial, here and in jepsen/systemd, runs all of its blocks.
var blockRunners = map[string][]string{
	"README.md#": {
		"internal/cli/commands TestMakeDemo; make test is the suite that contains these tests, and .ci/run runs it",
		"packaging TestModule",
	},
	"README.md#Try the outage":                                            {"internal/cli/demo TestReadme"},
	"README.md#Run a cluster":                                             {"internal/cli/commands TestReadme"},
	"README.md#Find services":                                             {"jepsen/containers TestReadmeServices"},
	"README.md#Ship configuration":                                        slices.Repeat([]string{"jepsen/containers TestReadmeConfiguration"}, 2),
	"README.md#Embed in a Go daemon":                                      {"jepsen/containers TestReadmeDaemon"},
	"README.md#Connect containers":                                        {"jepsen/containers TestReadmeContainers"},
	"docs/guide/from-consul.md#Add meshkv beside Consul":                  slices.Repeat([]string{"jepsen/systemd TestMoveFromConsul"}, 4),
	"docs/guide/from-consul.md#Send DNS queries to meshkv":                slices.Repeat([]string{"jepsen/systemd TestMoveFromConsul"}, 1),
	"docs/guide/from-consul.md#Show meshkv's services in Consul":          slices.Repeat([]string{"jepsen/systemd TestMoveFromConsul"}, 3),
	"docs/guide/from-consul.md#Move an application that registers itself": slices.Repeat([]string{"jepsen/systemd TestMoveFromConsul"}, 3),
	"docs/guide/from-consul.md#Move an application with keys or locks":    slices.Repeat([]string{"jepsen/systemd TestMoveFromConsul"}, 6),
	"docs/guide/from-consul.md#Move the service files":                    slices.Repeat([]string{"jepsen/systemd TestMoveFromConsul"}, 2),
	"docs/guide/from-consul.md#Stop Consul":                               slices.Repeat([]string{"jepsen/systemd TestMoveFromConsul"}, 4),
	"docs/guide/install.md#":                                              {"jepsen/systemd TestMain", "jepsen/systemd TestDevelopmentNode", "packaging TestModule"},
	"docs/guide/install.md#A development node":                            {"jepsen/systemd TestDevelopmentNode", "jepsen/systemd TestDevelopmentNode"},
	"docs/guide/install.md#Packages":                                      {"jepsen/systemd TestMain", "jepsen/systemd TestTutorial"},
	"docs/reference/installation.md#The systemd service":                  {"jepsen/systemd TestServiceWithoutPackage"},
	"docs/guide/install.md#Start the service":                             {"jepsen/systemd TestRebootAndPowerLoss"},
	"docs/guide/unattended.md#":                                           slices.Repeat([]string{"jepsen/systemd TestUnattendedInstallation"}, 4),
	"docs/reference/installation.md#Without systemd":                      {"jepsen/systemd TestWithoutSystemd"},
	"docs/guide/docker.md#Container image":                                {"jepsen/containers TestImage"},
	"docs/guide/docker.md#Compose":                                        {"jepsen/containers TestCompose"},
	"docs/guide/kubernetes.md#":                                           {"compat/kubernetes TestKubelet"},
	"docs/reference/kubernetes.md#Back up, restore and debug":             slices.Repeat([]string{"compat/kubernetes TestKubelet"}, 3),
	"docs/reference/kubernetes.md#Rotate the CA":                          {"compat/kubernetes TestKubelet"},
	"docs/reference/kubernetes.md#Change the number of servers":           slices.Repeat([]string{"compat/kubernetes TestKubelet"}, 2),
	"docs/guide/install.md#Uninstall":                                     {"jepsen/systemd TestRetiredServer"},
}

// TestEveryBlockIsRun fails if the first pages that a user reads gain a block of commands that no test is known to run.
func TestEveryBlockIsRun(t *testing.T) {
	fence := regexp.MustCompile("(?m)^ *```(\\w+)$")
	found := make(map[string]int)
	for _, page := range []string{
		"README.md", "docs/guide/from-consul.md", "docs/guide/install.md", "docs/guide/unattended.md", "docs/guide/docker.md", "docs/guide/kubernetes.md",
		"docs/guide/tutorial.md", "docs/reference/installation.md", "docs/reference/kubernetes.md",
	} {
		for _, section := range strings.Split("\n"+manual.Read(t, filepath.Join(checkoutRoot, page)), "\n## ") {
			heading, _, _ := strings.Cut(section, "\n")
			for _, m := range fence.FindAllStringSubmatch(section, -1) {
				if page != "docs/guide/tutorial.md" || m[1] != "console" {
					found[page+"#"+heading]++
				}
			}
		}
	}
	for section := range found {
		if blockRunners[section] == nil {
			t.Errorf("%s has commands, but no entry in blockRunners", section)
		}
	}
	for section, runners := range blockRunners {
		if found[section] != len(runners) {
			t.Errorf("%s has %d blocks, but %d entries in blockRunners", section, found[section], len(runners))
		}
		for _, runner := range runners {
			runner, _, _ = strings.Cut(runner, ";")
			checkTestExists(t, section, runner)
		}
	}
}

// checkTestExists fails unless test, which has the form "DIR TEST", names a test of the repository.
func checkTestExists(t *testing.T, subject, test string) {
	t.Helper()
	dir, name, _ := strings.Cut(test, " ")
	files, err := filepath.Glob(filepath.Join(checkoutRoot, dir, "*_test.go"))
	if err != nil || !slices.ContainsFunc(files, func(f string) bool { return strings.Contains(manual.Read(t, f), "\nfunc "+name+"(") }) {
		t.Errorf("%s: %s has no %s (%v)", subject, dir, name, err)
	}
}

// readmeClaims lists the tests, as "DIR TEST", for each claim that the README makes outside its code blocks. A key is a quotation.
// The comparison table's columns for other systems have no entries, and [TestReadmeFigures] checks the performance table.
var readmeClaims = map[string][]string{
	"one static binary": {"internal/cli/commands TestMakeDemo"},
	"or a Go library":   {"packaging TestModule"},
	"serves existing Consul, etcd and Redis clients":       {"compat/consul TestCLI", "compat/etcd TestEtcdctl", "compat/redis TestRueidis"},
	"every node has the data and accepts writes":           {"node TestPutIsReadEverywhere"},
	"even in a network partition or with all servers down": {"internal/cli/commands TestMakeDemo", "compat/consul TestOutage"},
	"the replicas converge":                                {"internal/cli/commands TestDemoTour", "jepsen/partition TestPartition"},
	"which use Raft and do need a quorum":                  {"node/clustertest TestPartitionAndHeal"},
	"with a shell to kill nodes and partition the network": {"internal/cli/demo TestShell"},

	"meshkv answers correctly throughout":                                    {"compat/consul TestReadmeOutage"},
	"Consul's catalog API keeps working":                                     {"internal/endpoint/consul TestDiscoveryWithoutServers"},
	"`consul kv`, `consul watch`, consul-template and Traefik":               {"compat/consul TestPrefixWithoutServers"},
	"without a quorum they allow only stale reads":                           {"internal/endpoint/consul TestStaleReadsWithoutServers", "internal/endpoint/etcd TestAgentWithoutServers"},
	"the two sides of a partition can give different answers until it heals": {"compat/consul TestOutage"},
	"when only one instance may act":                                         {"client TestLockExcludes", "client TestPausedHolderIsFenced"},

	"a cluster with mutual TLS":                                      {"internal/cli/commands TestInitAndJoin", "node TestSecuredCluster", "node TestSecuredTrafficIsEncrypted"},
	"Every node serves a web UI":                                     {"internal/cli/commands TestUI", "ui TestBrowser"},
	"DNS omits the instances that fail their checks":                 {"jepsen/containers TestReadmeServices"},
	"If either command fails, that machine keeps its previous files": {"jepsen/containers TestReadmeConfiguration"},
	"the first machine that fails stops the push for all others":     {"internal/cli/files TestTutorial"},
	"no change to Consul or to your applications":                    {"jepsen/systemd TestMoveFromConsul"},
	"through the next outage of Consul's servers":                    {"jepsen/systemd TestBridgeOutlastsConsulServers"},
	"even if it restarts while all other nodes are down":             {"jepsen/containers TestReadmeDaemon"},
	"Its containers reach each other by name":                        {"jepsen/containers TestReadmeContainers"},
	"WireGuard encrypts their traffic between hosts":                 {"jepsen/containers TestSwitchTunnel", "jepsen/systemd TestNoClearTextAtBoot"},

	"| data model | keys, CRDT types |":                               {"node TestConformanceEmbedded", "node TestTypesEmbedded"},
	"| reads without a quorum | yes, possibly stale |":                {"node TestLoneSurvivorServesButIsNotReady"},
	"| cluster-wide compare-and-swap | in strong keyspaces |":         {"node TestStrongConformance"},
	"| locks with sessions or leases | in strong keyspaces |":         {"node/api TestLocksAndSessions"},
	"| service discovery | health checks and DNS, without a quorum |": {"compat/consul TestOutage"},
	"| container network | WireGuard or VXLAN |":                      {"jepsen/containers TestNamedNetworksAreIsolated"},
	"| queries | key, prefix |":                                       {"keyspace TestListPagesInOrder"},

	"All data must fit in memory": {"node TestMemoryLimit"},
	"Keys are limited to 1,024 bytes, and values to 64 KiB, or 1.5 MiB in a strong keyspace": {"crdt TestPutLimits", "consensus/machine TestTxnLimits", "node TestLargestStrongValue"},
	"An eventual keyspace has no compare-and-swap":                                           {"keyspace TestRefusals"},
	"reads return the newest value, and the others remain":                                   {"node TestPutResolvesSiblings"},
	"Some administration needs the servers":                                                  {"internal/containernet TestOnlyJoiningAndLeavingNeedAQuorum"},
	"listen only on loopback unless you pass `--insecure`":                                   {"internal/cli/commands TestAddressBeyondLoopback"},
	"for 24 hours, or for an hour in a strong keyspace":                                      {"internal/cli/commands TestDefaultHistoryPeriods"},
	"unless you [erase it]":                                                                  {"internal/cli/commands TestEraseCommand", "node TestEraseHistory"},
	"run under emulation":                                                                    {"compat/platforms TestARM64", "compat/platforms TestWindows"},
}

// TestReadmeClaimsHaveTests fails if a claim of the README is reworded, or loses a test.
func TestReadmeClaimsHaveTests(t *testing.T) {
	text := strings.Join(strings.Fields(manual.Read(t, checkoutRoot+"/README.md")), " ")
	for claim, tests := range readmeClaims {
		if !strings.Contains(text, claim) {
			t.Errorf("the README no longer says %q; check that its tests cover the new wording, and update readmeClaims", claim)
		}
		for _, test := range tests {
			checkTestExists(t, claim, test)
		}
	}
}

// TestReadmeFigures checks that each row of the README's performance table names a cluster size, and that its
// two figures are in the section of the benchmarks to which it links.
func TestReadmeFigures(t *testing.T) {
	sections := make(map[string]string) // by anchor
	for _, section := range strings.Split(readDoc(t, "benchmarks.md"), "\n## ") {
		heading, _, _ := strings.Cut(section, "\n")
		sections[strings.NewReplacer(" ", "-", ",", "").Replace(strings.ToLower(heading))] = section
	}
	_, table, _ := strings.Cut(manual.Read(t, checkoutRoot+"/README.md"), "\n## Performance\n")
	_, table, _ = strings.Cut(table, "---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	row := regexp.MustCompile(`^\| \[.+\]\(docs/benchmarks\.md#(.+)\) \| \d[^|]* \| ([\d.,]+)[^|]* \| [^|]+: ([\d.,]+)[^|]* \|$`)
	for line := range strings.SplitSeq(table, "\n") {
		m := row.FindStringSubmatch(line)
		if m == nil {
			t.Errorf("got the row %q, want | [MEASUREMENT](LINK) | SIZE | FIGURE | SYSTEM: FIGURE |", line)
			continue
		}
		for _, figure := range m[2:] {
			if !regexp.MustCompile(`[ (]` + regexp.QuoteMeta(figure) + `[ %]`).MatchString(sections[m[1]]) {
				t.Errorf("the README has the figure %s, but docs/benchmarks.md#%s does not", figure, m[1])
			}
		}
	}
}
