//go:build linux && integration

package systemd

import "testing"

func TestScriptChecks(t *testing.T) {
	h := newSite(t, 1).hosts[0]
	h.install()
	h.run(`cat >/etc/checks.hcl <<END
service { name = "pgrep" check { args = ["pgrep", "--exact", "systemd"] interval = "1s" } }
service { name = "ping" check { args = ["ping", "-c", "1", "127.0.0.1"] interval = "1s" } }
END
printf 'service-files = ["/etc/checks.hcl"]\nscript-checks = true\n' >>/etc/meshkv.toml
meshkv init`)
	names := []string{"pgrep", "ping"}
	for _, name := range names {
		h.await("meshkv service ls "+name+" -o json", "/usr/share/meshkv/script-checks.conf")
	}
	section := blocks(t, "reference/consul.md", "Service files")
	h.run(section[len(section)-1]) // installs the drop-in
	for _, name := range names {
		h.await("meshkv service ls "+name+" -o json", `"type": ?"script",\s*"status": ?"passing"`)
	}
}
