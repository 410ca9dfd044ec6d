package packaged

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// PortAdvice explains how to let the service bind a privileged port.
const PortAdvice = "run 'systemctl edit meshkv' and add the lines [Service], AmbientCapabilities=CAP_NET_BIND_SERVICE and CapabilityBoundingSet=CAP_NET_BIND_SERVICE"

// DataDirAdvice explains how to let the service use dir as its data directory.
func DataDirAdvice(dir string) string {
	return fmt.Sprintf("create %s for the service's user, run 'systemctl edit meshkv', and add the lines %s", dir, strings.Join(dataDirDropIn(dir), ", "))
}

// dataDirDropIn returns the lines of a drop-in file that makes dir writable for the unit.
// The drop-in also delays the agent until dir is mounted, because the agent would
// otherwise start as a new node in the empty mount point.
func dataDirDropIn(dir string) []string {
	path := strings.ReplaceAll(dir, "%", "%%")
	if strings.ContainsAny(path, " \t\n\"'\\") {
		path = strconv.Quote(path)
	}
	lines := []string{"[Unit]", "RequiresMountsFor=" + path, "[Service]", "ReadWritePaths=" + path}
	if within(dir, "/home") || within(dir, "/root") {
		lines = append(lines, "ProtectHome=read-only")
	}
	return lines
}

// within reports whether path is dir, or is below it.
func within(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// CanWrite reports whether the unit's sandbox leaves dir writable.
func (u Unit) CanWrite(dir string) bool {
	if u["ProtectSystem"] != "strict" {
		return true
	}
	writable := strings.Fields(u["ReadWritePaths"])
	for _, name := range strings.Fields(u["StateDirectory"]) {
		writable = append(writable, filepath.Join("/var/lib", name))
	}
	for _, bind := range strings.Fields(u["BindPaths"]) { // SOURCE:DESTINATION:OPTIONS
		writable = append(writable, strings.Split(bind, ":")...)
	}
	target, _ := filepath.EvalSymlinks(dir) // empty if dir does not exist yet
	listed := func(list string) bool {
		return strings.Contains(" "+strings.ReplaceAll(list, `"`, "")+" ", " "+dir+" ")
	}
	return listed(u["ReadWritePaths"]) || slices.ContainsFunc(writable, func(path string) bool { // listed finds a path with spaces
		path = strings.TrimLeft(path, "-+")
		return within(dir, path) || within(target, path)
	})
}

// CanBind reports whether the unit has the privileges to listen on port.
func (u Unit) CanBind(port int) bool {
	first := 1024
	if text, err := os.ReadFile("/proc/sys/net/ipv4/ip_unprivileged_port_start"); err == nil {
		first, _ = strconv.Atoi(strings.TrimSpace(string(text)))
	}
	return u.canBind(port, first)
}

func (u Unit) canBind(port, firstUnprivileged int) bool {
	return port == 0 || port >= firstUnprivileged || u.HasCapability("cap_net_bind_service")
}

// HasCapability reports whether the unit's process has a capability, whose name is in lower case.
func (u Unit) HasCapability(name string) bool {
	has := func(set string) bool { return slices.Contains(strings.Fields(u[set]), name) }
	root := u["User"] == "" || u["User"] == "root"
	return has("CapabilityBoundingSet") && (root || has("AmbientCapabilities"))
}

// AllowDataDir writes a drop-in file that lets the unit use dir as its data directory.
func (s Service) AllowDataDir(ctx context.Context, dir string) error {
	if err := os.MkdirAll(s.DropIns, 0o755); err != nil {
		return err
	}
	text := fmt.Sprintf("# Written by 'meshkv init' or 'meshkv join', for data-dir in %s.\n%s\n", s.Config, strings.Join(dataDirDropIn(dir), "\n"))
	if err := os.WriteFile(filepath.Join(s.DropIns, "data-dir.conf"), []byte(text), 0o644); err != nil {
		return err
	}
	_, err := s.Systemctl(ctx, "daemon-reload")
	return err
}
