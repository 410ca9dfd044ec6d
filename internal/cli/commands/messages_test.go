package commands

import (
	"context"
	"encoding/binary"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestTextInputsFromWindows(t *testing.T) {
	inUTF16 := func(text string) string {
		b, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+text)))
		return string(b)
	}
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		token := bed.must("token", "web", "--read", "e", admin)
		bed.must("put", "e/a", "1", admin)
		bed.must("keyspace", "create", "s", "--mode", "strong", admin)
		for _, encode := range []func(string) string{inUTF16, func(text string) string { return "\ufeff" + text }} {
			file := func(text string) string { return writeFile(t, encode(text+"\r\n")) }
			bed.must("get", "e/a", "--token-file", file(token), "--addr", "https://"+server.http)
			bed.must("keyspace", "set", "e", "--schema", file(`{"type":"integer"}`), admin)
			if r := bed.meshkv("agent", "--check", "--config", file("nonsense = 1")); !strings.Contains(r.stdout+r.stderr, `unknown key "nonsense"`) {
				t.Errorf("the configuration file: %+v", r)
			}
			for _, c := range [][3]string{
				{"txn", "s", `{"then":[{"get":{"key":"a"}}]}`},
				{"update", "u", `{"changes":[{"verb":"counter-add","key":"n","n":1}]}`},
			} {
				cmd := bed.command(c[0], c[1], admin)
				cmd.app.stdin = strings.NewReader(encode(c[2]))
				if r := cmd.run(); r.code != codeOK {
					t.Errorf("%s: %+v", c[0], r)
				}
			}
		}
	})
}

func TestRegisterReportsReplacement(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.startServer("host-1").http
		for _, c := range [][2]string{
			{"10.0.0.1", ""},
			{"10.0.0.1", "replaced the instance of db at 10.0.0.1, which had the same ID\n"},
			{"10.0.0.2", "replaced the instance of db at 10.0.0.1, which had the same ID; to keep both, give each its own --id\n"},
		} {
			if r := bed.meshkv("service", "register", "db", "--address", c[0], addr); r.stdout != "registered db\n" || r.stderr != c[1] {
				t.Errorf("got %+v, want the note %q", r, c[1])
			}
		}
	})
}

func TestNodeThatAnswersIsNotBlamed(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startServer("host-1")
		member := bed.newAgent("host-2", server.bind).start()
		member.awaitAlive(2)
		addr := "--addr=" + member.http
		bed.must("keyspace", "create", "s", "--mode", "strong", addr)
		bed.must("put", "e/a", "1", addr)
		nodetest.Settle(time.Second)
		server.kill()
		for _, args := range [][]string{{"backup", filepath.Join(t.TempDir(), "b")}, {"get", "s/a"}, {"keyspace", "create", "z", "--mode", "strong"}} {
			r := bed.meshkv(append(args, addr)...)
			lines := strings.Split(strings.TrimSpace(r.stderr), "\n")
			cause, _, _ := strings.Cut(lines[len(lines)-1], ";")
			if r.code == codeOK || strings.Contains(r.stderr, "meshkv dev") || strings.Count(cause, ": ") > 4 {
				t.Errorf("%s: %+v", args[0], r)
			}
		}
	})
}

func TestAdviceFitsThePackagedService(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		for unit, want := range map[string]string{
			"LoadState=not-found":               "meshkv dev",
			"MainPID=0\nUnitFileState=enabled":  "systemctl start meshkv",
			"MainPID=0\nUnitFileState=disabled": "meshkv init",
			"MainPID=0\nActiveState=failed":     "journalctl",
			"MainPID=7":                         "systemctl status meshkv",
		} {
			c := bed.command("get", "a/b")
			c.app.service.Systemctl = func(context.Context, ...string) (string, error) { return unit, nil }
			if r := c.run(); r.code != codeUnavailable || !strings.Contains(r.stderr, want) {
				t.Errorf("%q: got %+v, want the advice %q", unit, r, want)
			}
		}
	})
}

func TestNetLeaveOnAClone(t *testing.T) {
	var out strings.Builder
	a := app{stdout: &out}
	err := a.printNetLeft("copy", containernet.Host{Name: "original", Subnet: netip.MustParsePrefix("10.0.1.0/24")})
	if want := "copy has discarded the network state of original, which keeps the subnet 10.0.1.0/24"; err != nil || !strings.HasPrefix(out.String(), want) {
		t.Errorf("got %q, %v, want %q", out.String(), err, want)
	}
}
