package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/peterh/liner"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A prompter reads lines of user input. Prompt returns io.EOF at the end of the input.
type prompter interface {
	Prompt(prompt string) (string, error)
}

// errQuit is returned by the quit command to exit the shell.
var errQuit = errors.New("quit")

// commandTimeout limits a shell command, which may be waiting for a quorum.
const commandTimeout = 10 * time.Second

// maxShellWatches limits the number of watches that are open at once.
const maxShellWatches = 8

// A shell is the interactive prompt with which a user queries the demo cluster and
// injects faults.
type shell struct {
	c       *cluster
	current *demoNode // the node that serves the user's reads and writes
	line    string    // the input line being executed
	out     *lockedWriter
	watches sync.WaitGroup
	watched []context.CancelFunc
	locks   []shellLock
}

// A shellCommand is one command of the shell.
type shellCommand struct {
	name, args, help string
	min, max         int // number of arguments
	run              func(s *shell, ctx context.Context, args []string) error
}

func shellCommands() []shellCommand {
	return []shellCommand{
		{"put", "KS/KEY VALUE", "store a value, which may contain spaces, on the current node", 2, math.MaxInt, (*shell).put},
		{"get", "KS/KEY", "print a value, and any concurrent values", 1, 1, (*shell).get},
		{"del", "KS/KEY", "delete a key", 1, 1, (*shell).del},
		{"ls", "[KS[/PREFIX]]", "list keys, or the keyspaces", 0, 1, (*shell).ls},
		{"watch", "KS[/PREFIX]|off", "start or stop printing changes", 1, 1, (*shell).watch},
		{"lock", "KS/NAME", "acquire a lock on the current node, if it is free; try locks/backup", 1, 1, (*shell).lock},
		{"unlock", "KS/NAME", "release a lock", 1, 1, (*shell).unlock},
		{"locks", "", "list the locks acquired in this shell, and whether they are still held", 0, 0, (*shell).listLocks},
		{"services", "", "list the instances of all services, with their health", 0, 0, (*shell).services},
		{"register", "SERVICE", "register an instance of a service on the current node", 1, 1, (*shell).register},
		{"dig", "SERVICE", "send a DNS query for a service, or for a full name, to the current node", 1, 1, (*shell).dig},
		{"use", "N", "make N the current node", 1, 1, (*shell).use},
		{"kill", "N,N|servers", "stop nodes as if they had crashed", 1, 1, (*shell).kill},
		{"restart", "N,N|servers", "start nodes again on their old disks", 1, 1, (*shell).restart},
		{"partition", "N,N|servers", "partition these nodes from the rest", 1, 1, (*shell).partition},
		{"heal", "", "remove the partition and the latency", 0, 0, (*shell).heal},
		{"latency", "D", "delay all network traffic by D, such as 80ms; 0 removes the delay", 1, 1, (*shell).latency},
		{"status", "", "show each node's state, its view of the members, and its digests", 0, 0, (*shell).status},
		{"help", "", "list the commands", 0, 0, (*shell).help},
		{"quit", "", "exit the demo (or press Ctrl-D)", 0, 0, func(*shell, context.Context, []string) error { return errQuit }},
	}
}

// runTerminalShell runs a shell with line editing on the process's terminal. Ctrl-C
// discards the current line, and Ctrl-D exits.
func runTerminalShell(ctx context.Context, c *cluster, out io.Writer) error {
	line := liner.NewLiner()
	defer line.Close() // restores the terminal
	line.SetCompleter(func(typed string) (words []string) {
		for _, cmd := range shellCommands() {
			if strings.HasPrefix(cmd.name, typed) {
				words = append(words, cmd.name+" ")
			}
		}
		return words
	})
	return runShell(ctx, c, historyPrompter{line}, out)
}

// A historyPrompter is a line editor that adds each input line to its history.
type historyPrompter struct{ *liner.State }

func (h historyPrompter) Prompt(prompt string) (string, error) {
	text, err := h.State.Prompt(prompt)
	if err == nil && strings.TrimSpace(text) != "" {
		h.AppendHistory(text)
	}
	return text, err
}

// runShell executes input lines until the user quits, the input ends or ctx is done.
func runShell(ctx context.Context, c *cluster, in prompter, out io.Writer) error {
	s := &shell{c: c, current: c.nodes[0], out: &lockedWriter{w: out}}
	ctx, cancel := context.WithCancel(ctx)
	defer s.watches.Wait()
	defer cancel()
	type typed struct {
		text string
		err  error
	}
	lines := make(chan typed)
	ask := make(chan string)
	defer close(ask)
	go func() { // a terminal read cannot be canceled, so this goroutine may live until the process exits
		for prompt := range ask {
			text, err := in.Prompt(prompt)
			select {
			case lines <- typed{text, err}:
			case <-ctx.Done():
				return
			}
		}
	}()
	for {
		select {
		case ask <- s.current.name + "> ":
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		var line typed
		select {
		case line = <-lines:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if errors.Is(line.err, io.EOF) {
			return nil
		}
		if line.err != nil {
			return line.err
		}
		switch err := s.execute(ctx, line.text); {
		case errors.Is(err, errQuit):
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			fmt.Fprintln(s.out, display.OneLine(err.Error()))
		}
	}
}

// comment matches a comment at the end of a line. It needs a space after the #, so a value such as #fff is not one.
var comment = regexp.MustCompile(`(^|\s)#(\s.*)?$`)

// execute runs one input line. The caller shows a returned error to the user.
func (s *shell) execute(ctx context.Context, line string) error {
	line = comment.ReplaceAllString(line, "")
	words := strings.Fields(line)
	s.line = line
	if len(words) == 0 {
		return nil
	}
	name, args := words[0], words[1:]
	if name == "exit" {
		name = "quit"
	}
	for _, cmd := range shellCommands() {
		if cmd.name != name {
			continue
		}
		if len(args) < cmd.min || len(args) > cmd.max {
			return fmt.Errorf("usage: %s %s", cmd.name, cmd.args)
		}
		if cmd.name == "watch" || cmd.name == "restart" || cmd.name == "heal" { // these outlive the command, or have their own timeout
			return cmd.run(s, ctx, args)
		}
		ctx, cancel := context.WithTimeout(ctx, commandTimeout)
		defer cancel()
		return cmd.run(s, ctx, args)
	}
	return fmt.Errorf("unknown command %q: 'help' lists the commands", name)
}

// keyspace opens a keyspace on the current node.
func (s *shell) keyspace(ctx context.Context, name string) (client.Keyspace, error) {
	if err := s.current.checkUp(); err != nil {
		return nil, err
	}
	return s.current.node.Keyspace(ctx, name)
}

// open splits a KEYSPACE/KEY argument with parse, and opens the keyspace on the current
// node.
func (s *shell) open(ctx context.Context, address string, parse func(string) (string, string, error)) (ks client.Keyspace, rest string, err error) {
	name, rest, err := parse(address)
	if err != nil {
		return nil, "", err
	}
	ks, err = s.keyspace(ctx, name)
	return ks, rest, err
}

func (s *shell) put(ctx context.Context, args []string) error {
	ks, key, err := s.open(ctx, args[0], keypath.Parse)
	if err != nil {
		return err
	}
	start := time.Now()
	v, err := ks.Put(ctx, key, []byte(afterWords(s.line, 2)), nil)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.out, "stored, version %s (%v)\n", v, display.Duration(time.Since(start)))
	return nil
}

// afterWords returns the rest of line after its first n words.
func afterWords(line string, n int) string {
	for range n {
		line = strings.TrimSpace(line)
		line = line[strings.IndexFunc(line, unicode.IsSpace):]
	}
	return strings.TrimSpace(line)
}

func (s *shell) get(ctx context.Context, args []string) error {
	ks, key, err := s.open(ctx, args[0], keypath.Parse)
	if err != nil {
		return err
	}
	e, err := ks.Get(ctx, key, &client.GetOptions{Siblings: true})
	if err != nil {
		return err
	}
	fmt.Fprintf(s.out, "%s  (by %s, version %s)\n", display.Printable(string(e.Value)), e.Origin, e.Version)
	for _, sib := range e.Siblings {
		fmt.Fprintf(s.out, "  concurrent: %s  (by %s, version %s)\n", display.Printable(string(sib.Value)), sib.Origin, sib.Version)
	}
	return nil
}

func (s *shell) del(ctx context.Context, args []string) error {
	ks, key, err := s.open(ctx, args[0], keypath.Parse)
	if err != nil {
		return err
	}
	d, err := ks.Delete(ctx, key, nil)
	if err != nil {
		return err
	}
	if !d.Deleted {
		return errors.New("there was no such key")
	}
	fmt.Fprintf(s.out, "deleted, version %s\n", d.Version)
	return nil
}

func (s *shell) ls(ctx context.Context, args []string) error {
	if len(args) == 0 {
		if err := s.current.checkUp(); err != nil {
			return err
		}
		infos, err := s.current.node.Keyspaces(ctx)
		if err != nil {
			return err
		}
		t := display.NewTable(s.out, "KEYSPACE", "MODE", "KEYS", "DIGEST")
		for _, i := range infos {
			t.Row(i.Name, i.Mode, display.Unless(i.SizeUnknown, display.Int(i.Keys)), i.Digest)
		}
		return t.Flush()
	}
	ks, prefix, err := s.open(ctx, args[0], keypath.ParsePrefix)
	if err != nil {
		return err
	}
	return display.WriteEntries(s.out, ks.List(ctx, prefix, nil))
}

func (s *shell) watch(ctx context.Context, args []string) error {
	if args[0] == "off" {
		for _, stop := range s.watched {
			stop()
		}
		s.watched = nil
		s.watches.Wait()
		return nil
	}
	if len(s.watched) >= maxShellWatches {
		return fmt.Errorf("cannot open another watch, because %d watches are open: 'watch off' closes them", len(s.watched))
	}
	ks, prefix, err := s.open(ctx, args[0], keypath.ParsePrefix)
	if err != nil {
		return err
	}
	w, err := ks.Watch(ctx, prefix, &client.WatchOptions{UpdatesOnly: true})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	s.watched = append(s.watched, cancel)
	name := s.current.name
	s.watches.Go(func() {
		defer w.Close()
		for {
			ev, err := w.Next(ctx)
			if err != nil {
				if ctx.Err() == nil {
					fmt.Fprintf(s.out, "[%s] the watch of %s ended: %s\n", name, args[0], display.OneLine(err.Error()))
				}
				return
			}
			var text strings.Builder
			display.WriteEvent(&text, ev) // writes to a strings.Builder cannot fail
			if text.Len() > 0 {
				fmt.Fprintf(s.out, "[%s] %s", name, text.String())
			}
		}
	})
	fmt.Fprintf(s.out, "changes of %s on %s are printed here; 'watch off' stops this\n", args[0], name)
	return nil
}

func (s *shell) help(context.Context, []string) error {
	t := display.NewTable(s.out)
	for _, cmd := range shellCommands() {
		t.Row(cmd.name+" "+cmd.args, cmd.help)
	}
	return t.Flush()
}

// A lockedWriter serializes writes, so that lines from watches and commands do not
// interleave.
type lockedWriter struct {
	mu sync.Mutex // protects w
	w  io.Writer
}

func (l *lockedWriter) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(b)
}
