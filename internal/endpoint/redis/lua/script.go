package lua

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
)

// chunkName is the name of a script in error messages, as in Redis.
const chunkName = "user_script"

// A Script is a compiled script. It is immutable, and may run concurrently.
type Script struct {
	Digest   string // see scriptcache.Digest
	ReadOnly bool   // the script declares the flag no-writes
	proto    *prototype
}

// Compile compiles a script.
func Compile(source string) (script *Script, err error) {
	if len(source) > scriptcache.MaxSource {
		return nil, fmt.Errorf("the script has %d bytes, and the limit is %d; pass data in ARGV instead", len(source), scriptcache.MaxSource)
	}
	script = &Script{Digest: scriptcache.Digest(source)}
	source = strings.TrimPrefix(source, "\ufeff")
	if strings.HasPrefix(source, "#!") {
		shebang, _, _ := strings.Cut(source, "\n")
		if err := script.parseShebang(shebang); err != nil {
			return nil, err
		}
		source = source[len(shebang):] // keeps the line numbers
	}
	if script.proto, err = compile(source, script.Digest); err != nil {
		return nil, err
	}
	return script, nil
}

// parseShebang parses a first line such as "#!lua flags=no-writes".
func (script *Script) parseShebang(line string) error {
	words := strings.Fields(line)
	if words[0] != "#!lua" {
		return fmt.Errorf("unexpected engine in script shebang: %.40s", words[0])
	}
	for _, word := range words[1:] {
		flags, ok := strings.CutPrefix(word, "flags=")
		if !ok {
			return fmt.Errorf("unknown lua shebang option: %.40s", word)
		}
		for flag := range strings.SplitSeq(flags, ",") {
			switch flag {
			case "no-writes":
				script.ReadOnly = true
			case "", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys": // these concern features that only Redis has
			default:
				return fmt.Errorf("unexpected flag in script shebang: %.40s", flag)
			}
		}
	}
	return nil
}

// Commands executes the commands of a script. It may keep args. An error reply is a result
// like any other. An error, in contrast, stops the script, and Run returns it.
type Commands func(args [][]byte) (rediscmd.Value, error)

// An Invocation holds the inputs of one run of a script.
type Invocation struct {
	Keys, Args [][]byte
	Commands   Commands
	Limits     Limits
	// Lenient makes the use of a missing library or function an ordinary error instead of a refusal.
	Lenient bool
	// Used, if not nil, holds what earlier runs have used of Limits. Run adds its own use.
	Used *Limits
	// Idle, if not nil, grows by the time in Commands that does not count toward Limits.
	Idle *time.Duration
}

// sandboxes holds idle sandboxes, because creating one costs far more than a typical script.
var sandboxes = sync.Pool{New: func() any { return newSandbox() }}

// Run executes the script and returns its reply. If the script raises an error, that is an
// error reply, and in Redis the script's earlier commands would take effect.
//
// If the script was stopped, Run returns an error instead. It matches ErrLimit, or is the
// cause of ctx or a refusal (see rediscmd.Error), or was returned by in.Commands.
func (script *Script) Run(ctx context.Context, in Invocation) (rediscmd.Value, error) {
	m, finish := startMeter(ctx, in)
	defer finish()
	s := sandboxes.Get().(*sandbox)
	s.execution = execution{meter: m, commands: in.Commands, lenient: in.Lenient, random: rand.Uint64(), stack: make([]value, 0, 32)}
	defer func() {
		s.setGlobal("KEYS", false)
		s.setGlobal("ARGV", false)
		s.execution = execution{}
		sandboxes.Put(s)
	}()
	var reply rediscmd.Value
	switch r := catch(func() {
		s.setGlobal("KEYS", s.stringArray(in.Keys))
		s.setGlobal("ARGV", s.stringArray(in.Args))
		reply = s.toReply(s.call(&function{proto: script.proto}), 0)
	}).(type) {
	case stop:
		return rediscmd.Value{}, r.err
	case thrown:
		reply = errorReply(errorText(r.value) + " script: " + script.Digest)
	}
	return reply, nil
}

// maxErrorText limits the text of an error that a script raises, in bytes.
const maxErrorText = 4096

func errorLine(text string) string {
	return strings.TrimRight(beforeNUL(text[:min(len(text), maxErrorText)]), "\r\n")
}

// errorText returns the message for the value of an uncaught error, with its error code.
func errorText(err value) string {
	if text, ok := toString(rawField(err, "err")); ok {
		return errorLine(text)
	}
	if _, ok := err.(*table); ok {
		return "ERR unknown error"
	}
	return "ERR " + errorLine(describe(err))
}
