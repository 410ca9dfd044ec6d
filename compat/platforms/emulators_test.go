//go:build linux && amd64 && integration

package platforms

import (
	"bytes"
	"debug/pe"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// arm64 builds meshkv for Linux on arm64, and returns a script that runs it under qemu.
func arm64(t *testing.T) string {
	require(t, "qemu-aarch64-static")
	t.Setenv("GOARCH", "arm64")
	return wrap(t, "qemu-aarch64-static", build(t))
}

// windows builds meshkv for Windows, and returns a script that runs it under Wine.
func windows(t *testing.T) string {
	require(t, "wine")
	t.Setenv("GOOS", "windows")
	binary := build(t)
	startWine(t)
	image, err := os.ReadFile(binary)
	must(t, err)
	file, err := pe.NewFile(bytes.NewReader(image))
	must(t, err)
	text := file.Section(".text") // the tables in other sections may have the same bytes
	code := image[text.Offset : text.Offset+text.Size]
	// Go opens a UDP socket with two ioctls. Wine 8 lacks SIO_UDP_NETRESET, so this copy repeats SIO_UDP_CONNRESET instead.
	netReset, connReset := []byte{0xbb, 0x0f, 0, 0, 0x98}, []byte{0xbb, 0x0c, 0, 0, 0x98} // MOVL $ioctl, BX
	if n := bytes.Count(code, netReset); n != 1 {
		t.Fatalf("the binary loads SIO_UDP_NETRESET %d times, want once; adapt this test to the version of Go", n)
	}
	copy(code[bytes.Index(code, netReset):], connReset)
	must(t, os.WriteFile(binary+".exe", image, 0o700))
	return wrap(t, "wine", binary+".exe")
}

// setUpWine creates a Wine prefix. Wine 8 lacks bcryptprimitives.dll, from which Go gets random bytes, so the script links
// one that forwards the call.
const setUpWine = `
wineserver --persistent=60
wine wineboot --init
printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng=advapi32.SystemFunction036\n' >forward.def
printf '.text\n.globl entry\nentry: mov $1, %%eax\nret\n' | as -o entry.o -
objcopy -O pe-x86-64 -j .text entry.o entry.obj
ld -m i386pep --shared -e entry -o drive_c/windows/system32/bcryptprimitives.dll entry.obj forward.def`

// startWine gives the test its own Wine prefix and server. The server outlives its clients by a minute, so that no
// agent starts another, which would die with that agent.
func startWine(t *testing.T) {
	require(t, "wine", "wineserver", "as", "objcopy", "ld")
	prefix := t.TempDir()
	t.Setenv("WINEPREFIX", prefix)
	t.Setenv("WINEDEBUG", "-all")
	t.Setenv("WINEDLLOVERRIDES", "mscoree,mshtml=") // Wine would offer to download Mono and Gecko
	t.Cleanup(func() {
		// These affect only this prefix. They fail if its server has exited.
		_ = exec.Command("wineserver", "--kill").Run()
		_ = exec.Command("wineserver", "--wait").Run()
	})
	// Wine's services inherit the output and outlive the script, so a pipe would never close.
	setup := agents.Daemon{Name: "Wine's setup", Binary: "sh", Args: []string{"-ec", setUpWine}, Dir: prefix, Log: filepath.Join(prefix, "log")}
	setup.StartForTest(t)
	must(t, setup.Process().Wait())
}

func build(t *testing.T) string {
	binary, err := agents.Build(t.Context(), t.TempDir(), agents.BuildOptions{})
	must(t, err)
	return binary
}

// wrap returns the path of a script that runs binary in emulator.
func wrap(t *testing.T, emulator, binary string) string {
	script := binary + ".sh"
	must(t, os.WriteFile(script, fmt.Appendf(nil, "#!/bin/sh\nexec %s '%s' \"$@\"\n", emulator, binary), 0o700))
	return script
}

func require(t *testing.T, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("SKIPPED: %s is missing; .ci/tools installs it", program)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
