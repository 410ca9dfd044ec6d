// Package advice turns the error of a command into one line that names the cause and the fix.
//
// Nodes and the operating system report causes without knowing about the command line. This
// package adds the command or flag that helps, unless the error has its own advice; see [usererr.Fix].
package advice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// An Invocation describes the command that has failed.
type Invocation struct {
	Command string // the command's path without "meshkv", such as "keyspace rm"
	CanSudo bool   // the user is not root, on a system that has one
	// Anonymous is true if the command has called this machine's node over TCP without an access
	// token. Root would have used the node's Unix socket, which needs none.
	Anonymous bool
}

// Line formats err. If sudo is the fix, the line starts with that. Other advice follows the cause.
func Line(err error, in Invocation) string {
	line := display.OneLine(plain(err))
	if display.ContainsToken([]byte(line)) { // the user has passed it in the wrong place
		return Redact(line) + "; a token does not belong there: --token-file takes the path of a file with the token. To pass an access token itself, set MESHKV_ACCESS_TOKEN"
	}
	if first := sudo(err, in); first != "" {
		return first + ": " + line
	}
	fix, own := usererr.Fix(err)
	if !own {
		fix = cmp.Or(forConnection(err), forCommand(err, in.Command), forCause(err), forClass(err, in.Command))
	}
	if fix != "" {
		return line + "; " + fix
	}
	return line
}

// Redact removes access tokens and join tokens from a message that may quote the user's input.
func Redact(message string) string { return string(display.RedactTokens([]byte(message))) }

// plain returns the text of err in the terms of the command line: with flags instead of Go
// fields, and without the names of system calls.
func plain(err error) string {
	// These classes are a better cause than the deadline that has ended the wait.
	omitDeadline := errors.Is(err, client.ErrNoQuorum) || errors.Is(err, client.ErrTimeout) || errors.Is(err, client.ErrUnavailable)
	return oldmessage.Render(err, func(cause error) (string, bool) {
		switch cause := cause.(type) {
		case *setting.GoError:
			return plain(setting.ForCLI(cause)), true
		case *fs.PathError:
			return cause.Path + ": " + cause.Err.Error(), true
		case *net.OpError:
			named := !oldmessage.StartsWith(err, cause) // the words before the cause name the address
			if named && (cause.Op == "listen" || cause.Op == "dial") {
				return withoutSyscall(cause.Err).Error(), true
			}
		case oldmessage.NodeError:
			if omitDeadline {
				return oldmessage.ForCLI(cause, oldmessage.Deadline), true
			}
			return oldmessage.ForCLI(cause), true
		}
		return "", omitDeadline && cause == context.DeadlineExceeded
	})
}

func withoutSyscall(err error) error {
	if call, ok := err.(*os.SyscallError); ok {
		return call.Err
	}
	return err
}

// sudo returns the advice to use sudo, if root would not get err.
func sudo(err error, in Invocation) string {
	_, own := usererr.Fix(err)
	switch {
	case !in.CanSudo, oldmessage.Sudo.In(oldmessage.FromNode(err)):
	case errors.Is(err, client.ErrDenied) && in.Anonymous && !own:
		return "on a node of a secured cluster, run the command with sudo"
	case errors.Is(err, fs.ErrPermission):
		return "run the command with sudo"
	}
	return ""
}

// forCause returns the advice for an error of the operating system, here or on a node.
func forCause(err error) string {
	if errors.As(err, new(*usererr.Error)) { // the message does not show the cause
		return ""
	}
	if sent := oldmessage.FromNode(err); sent != nil {
		err = oldmessage.Errno(sent)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "check the path, and create any directory that is missing"
	case oserr.Is(err, syscall.ENOTDIR):
		return "a part of the path is a file, so check the path"
	case oserr.Is(err, syscall.EISDIR):
		return "name a file instead"
	case accessDenied(err):
		return "give this user access, or choose another path"
	case oserr.Is(err, syscall.EROFS):
		return "choose a path on a writable file system"
	case oserr.DiskFull(err):
		return "free some space, or choose a path on another disk"
	case oserr.Is(err, syscall.EMFILE):
		return "raise the limit with 'ulimit -n', or with LimitNOFILE under systemd"
	case oserr.Is(err, syscall.EADDRNOTAVAIL):
		return "use an address that this machine has"
	}
	return ""
}

// accessDenied reports whether the permissions of a file have caused err. EPERM instead means that a process lacks a privilege.
func accessDenied(err error) bool {
	return errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EPERM)
}

const unknownOutcome = "the write may or may not have been applied: read the key before writing again"

// forClass returns the advice for the class of a node's error.
func forClass(err error, command string) string {
	sent := oldmessage.FromNode(err)
	unreachable := errors.Is(err, client.ErrUnavailable) || oldmessage.NotReachable.In(sent) || oldmessage.NoQuorum.In(sent) // a node sends only one class
	switch {
	case oldmessage.BootstrapServers.In(sent), oldmessage.Keyspaces.In(sent): // the message already suggests an action
	case errors.Is(err, client.ErrUnknownOutcome) && unreachable:
		return "a node that the write needs did not answer, and a strong keyspace may have lost its quorum: " +
			"'meshkv doctor' shows which nodes are down; " + unknownOutcome
	case errors.Is(err, client.ErrUnknownOutcome):
		return unknownOutcome
	case errors.Is(err, client.ErrNoQuorum):
		return "a majority of the keyspace's voters is needed: 'meshkv voters KEYSPACE' lists them; start or reconnect those that are down, or run 'meshkv doctor'"
	case errors.Is(err, client.ErrNeedsStrong):
		return "'meshkv keyspace create KEYSPACE --mode strong' creates one"
	case errors.Is(err, client.ErrFull):
		return "deletes still work"
	case errors.Is(err, client.ErrUnavailable):
		if !errors.As(err, new(*usererr.Error)) && !errors.As(err, new(remote.UnreachableError)) { // such a message has its own advice
			return "'meshkv doctor' shows which nodes are down or not ready; --addr selects another node"
		}
	case errors.Is(err, client.ErrTimeout), errors.Is(err, context.DeadlineExceeded):
		return "a larger --timeout allows more time"
	case errors.Is(err, client.ErrJoining):
		return "'meshkv wait' returns when the node is ready"
	case oldmessage.AnyCommand.In(sent), oldmessage.CreateStrong.In(sent): // as above
	case oldmessage.SchemaNotJSON.In(sent):
		return `pass a file with a JSON Schema, such as {"type":"object"}`
	case errors.As(err, new(*client.ConflictError)):
		return "'meshkv get KS/KEY -o json' prints the current value and version"
	case errors.Is(err, client.ErrWrongType):
		return "'meshkv ls KS/KEY' shows the type"
	case errors.Is(err, client.ErrNotFound):
		return forMissing(err, command)
	}
	return ""
}

const (
	listKeys      = "'meshkv ls KEYSPACE' lists the keys"
	listKeyspaces = "'meshkv keyspace ls' lists the keyspaces"
	findKeyspace  = listKeyspaces + ", or with --removed, those that can be restored"
	createBounded = "'meshkv bounded create KS/KEY VALUE' creates one, and " + listKeys
	listMembers   = "'meshkv members' lists the nodes"
)

// listings says where to find the names that a command accepts. A subcommand without an entry
// uses that of its parent.
var listings = map[string]string{
	"get": listKeys, "expire": listKeys, "history": listKeys, "counter": listKeys, "set": listKeys,
	"map": listKeys, "flag": listKeys, "log": listKeys, "bounded": listKeys,
	"keyspace": listKeyspaces, "export": listKeyspaces, "backup": listKeyspaces, "digest": listKeyspaces,
	"force-leave": listMembers, "decommission": listMembers, "bounded transfer": listMembers,
	"bounded add":      createBounded,
	"voters":           "only strong keyspaces and servers have voters; " + listKeyspaces + ", and " + listMembers,
	"keyspace restore": "'meshkv keyspace ls --removed' lists the removed keyspaces",
	"token":            "'meshkv token' lists the clients",
	"service":          "'meshkv service ls --local' lists the target node's instances and their IDs; to change an instance of another node, run the command there",
	"service ls":       "'meshkv service ls' without a name or a filter lists the services",
	"locks":            "'meshkv locks ls' lists the locks that are held",
	"pool":             "'meshkv pool KS/POOL define FIRST LAST' creates a pool",
	"files":            "'meshkv files history KS/NAME' lists the pushes",
	"net":              "'meshkv net ls' lists the networks",
}

// forMissing returns the advice for a name that does not exist.
func forMissing(err error, command string) string {
	parent, _, _ := strings.Cut(command, " ")
	noKeyspace := errors.Is(err, client.ErrNoKeyspace) || oldmessage.NoKeyspace.In(oldmessage.FromNode(err))
	if noKeyspace && command != "keyspace restore" {
		return findKeyspace
	}
	return cmp.Or(listings[command], listings[parent])
}

// Read describes the key at address, which is not a register, and names the command that prints it.
func Read(address string, v client.View) string {
	state, command := "", v.Type.String()+" get"
	switch v.Type {
	case client.TypeFlag, client.TypeInverseFlag:
		state, command = fmt.Sprint(", with the value ", v.Enabled), "flag get"
	case client.TypeCounter, client.TypeBounded:
		state = fmt.Sprint(", with the value ", v.Number)
	case client.TypeSet, client.TypeLog:
		command = v.Type.String() + " ls"
	}
	return fmt.Sprintf("its type is %v%s; to print it, run: meshkv %s %s", v.Type, state, command, display.ShellQuote(address))
}
