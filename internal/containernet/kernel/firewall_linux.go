package kernel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/containernet"
)

// commandTimeout limits one run of iptables or nft, including the wait for its lock.
const commandTimeout = 10 * time.Second

func run(ctx context.Context, stdin, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "", fmt.Errorf("%w; install it", err)
	} else if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), nil
}

// errNoTable means that the kernel was built without an iptables table, as those of some appliances are.
var errNoTable = errors.New("the kernel lacks the iptables table")

func (t table) list(ctx context.Context) (string, error) {
	listing, err := run(ctx, "", "iptables", "-w", "-t", t.name, "-S")
	if oldmessage.NoIptablesTable.In(err) {
		err = fmt.Errorf("%w %s; load the module iptable_%[2]s", errNoTable, t.name)
	}
	return listing, err
}

// editIfPresent is like edit, for changes that a kernel without the table does not need.
func (t table) editIfPresent(ctx context.Context, plan func(c chain, listing string) []string, more ...func(listing string) []string) (edited bool, err error) {
	if edited, err = t.edit(ctx, plan, more...); errors.Is(err, errNoTable) {
		return false, nil
	}
	return edited, err
}

// tableEdits counts the edits of this process. A checksum alone would miss a flush that undoes a repair between two polls.
var tableEdits atomic.Uint64

// edit atomically runs the commands that plan returns for each chain, and those of more, and
// reports whether there were any.
func (t table) edit(ctx context.Context, plan func(c chain, listing string) []string, more ...func(listing string) []string) (edited bool, err error) {
	listing, err := t.list(ctx)
	if err != nil {
		return false, err
	}
	var commands []string
	for _, c := range t.chains {
		commands = append(commands, plan(c, listing)...)
	}
	for _, plan := range more {
		commands = append(commands, plan(listing)...)
	}
	if len(commands) == 0 {
		return false, nil
	}
	_, err = run(ctx, t.script(commands), "iptables-restore", "-w", "--noflush")
	tableEdits.Add(1)
	return err == nil, err
}

// script returns the input with which iptables-restore runs the commands.
func (t table) script(commands []string) string {
	return "*" + t.name + "\n" + strings.Join(commands, "\n") + "\nCOMMIT\n"
}

// ForwardingBlocked implements containernet.Prober.
func (linux) ForwardingBlocked(ctx context.Context, h containernet.Host) (cause, fix string, err error) {
	const restart = "start 'meshkv net run', which repairs this"
	if on, err := forwardingEnabled(); err != nil {
		return "", "", err
	} else if !on {
		return "IP forwarding is disabled (net.ipv4.ip_forward is 0)", restart, nil
	}
	filter := tablesFor(h)[0]
	listing, err := filter.list(ctx)
	if err != nil {
		return "", "", err
	}
	if forward := filter.chains[0]; hasLine(listing, "-P FORWARD DROP") && len(forward.repairs(listing)) > 0 {
		return "the policy of the FORWARD chain is DROP, and the rules of " + forward.name() + " are not in place", restart, nil
	}
	return nftBlocked(ctx, h, "forward", `iifname "meshkv*" accept`, `oifname "meshkv*" ct state established,related accept`)
}
