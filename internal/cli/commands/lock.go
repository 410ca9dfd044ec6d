package commands

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/cronlock"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/supervisor"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	// dialTimeout limits how long the "lock" and "elect" commands take to connect.
	// Their --timeout flag cannot be used for that: it limits the wait for the lock,
	// and is unlimited by default.
	dialTimeout = 10 * time.Second
	// unlockTimeout limits how long releasing a lock may take after the command has
	// exited.
	unlockTimeout = 5 * time.Second
)

// lockFlags are the flags that "lock" and "elect" share.
type lockFlags struct{ ttl, grace time.Duration }

func (a *app) holdFlags(cmd *cobra.Command, f *lockFlags) *cobra.Command {
	cmd.Flags().DurationVar(&f.ttl, "ttl", 15*time.Second, "how long the lock is kept after its holder dies, at least 1s")
	cmd.Flags().DurationVar(&f.grace, "grace", 0, "how long the command's child processes may keep running after it exits, before they get SIGTERM (and SIGKILL 5 s later); 0 holds the lock until they exit")
	return a.clientFlagsWithTimeout(cmd, 0, "how long to wait for the lock or the leadership; 0 waits indefinitely")
}

func (f *lockFlags) check() error {
	if f.ttl < client.MinSessionTTL || f.ttl > client.MaxLeaseTTL {
		return usererr.Usagef("--ttl %v: must be between 1s and 285 years", f.ttl)
	}
	if f.grace < 0 {
		return usererr.Usagef("--grace %v: must not be negative", f.grace)
	}
	return nil
}

func (a *app) lockCommand() *cobra.Command {
	var (
		f      lockFlags
		shared bool
		places int
		try    bool
		period time.Duration
	)
	cmd := &cobra.Command{
		Use:   "lock KS/NAME [-- CMD...]",
		Short: "Hold a lock while a command runs",
		Long: "Wait for a lock in a strong keyspace, run a command, and release the lock when the command and all its descendants have\n" +
			"exited (except those with their own process group, such as daemons). The command gets its fencing token in\n" +
			"MESHKV_FENCING_TOKEN; the protected resource should reject tokens lower than the highest it has seen.\n\n" +
			"If the lock is lost, or might be, the command and its children get SIGTERM, 5 s later SIGKILL, and the exit code\n" +
			"is 4, even if the loss is only noticed on release. Otherwise the exit code is the command's. SIGINT, SIGTERM,\n" +
			"SIGHUP and SIGQUIT are forwarded. If meshkv is killed, the command gets SIGTERM (on Linux), and the lock is freed\n" +
			"after its --ttl even if processes still run. On a terminal (on Linux), Ctrl-Z suspends both; if the lock is lost meanwhile,\n" +
			"the command is terminated when it resumes.\n\n" +
			"With --once-per, the command starts at most once in each period, even if it fails, and the other callers exit with\n" +
			"code 0. Periods are multiples of the duration in UTC, on the clock of the keyspace's leader. Each begins " + cronlock.Tolerance.String() + " early\n" +
			"(at most half a period), which is the tolerance for clock differences. The key NAME" + cronlock.KeySuffix + " records the last start.\n" +
			"In a crontab, use --once-per 1m for any schedule: each firing then runs once. A caller that is skipped prints a note\n" +
			"if the last start is older than the tolerance.\n\n" +
			"Without a command the lock is held until interrupted, and its fencing token is printed.",
		Example: "  meshkv lock locks/backup --timeout 1m -- ./backup.sh\n  meshkv lock locks/slots --places 3 -- make\n  meshkv lock locks/report --once-per 1m -- ./report.sh",
		Args:    argsAndCommand("KS/NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, name, err := keypath.Parse(args[0])
			if err != nil {
				return err
			}
			if err := f.check(); err != nil {
				return err
			}
			switch once := cmd.Flags().Changed("once-per"); {
			case once && period < time.Second:
				return usererr.Usagef("--once-per %v: must be at least 1s", period)
			case once && len(args) == 1:
				return usererr.Usagef("--once-per requires a command after --")
			case once && (shared || places > 0):
				return usererr.Usagef("--once-per requires an exclusive lock: omit --shared and --places")
			case cmd.Flags().Changed("places") && places < 1:
				return usererr.Usagef("--places %d: a semaphore has at least one permit", places)
			case shared && places > 0:
				return usererr.Usagef("--shared (a read lock) and --places (a semaphore) cannot be combined: choose one")
			}
			o := &client.LockOptions{TTL: f.ttl}
			return a.hold(cmd.Context(), lockRequest{
				what: "lock", keyspace: keyspace, name: name, lockFlags: f, argv: args[1:], try: try, period: period,
				acquire: func(ctx context.Context, s client.Strong) (client.Held, error) {
					switch {
					case shared:
						return s.RLock(ctx, name, o)
					case places > 0:
						return s.Semaphore(ctx, name, places, o)
					}
					return s.Lock(ctx, name, o)
				},
			})
		},
	}
	cmd.Flags().BoolVar(&shared, "shared", false, "acquire a shared (read) lock")
	cmd.Flags().IntVar(&places, "places", 0, "treat the lock as a semaphore with this many permits, and acquire one; all users must pass the same number")
	cmd.Flags().BoolVar(&try, "try", false, "if the lock is not free, do not wait: exit with code 4, or with --once-per, code 0")
	cmd.Flags().DurationVar(&period, "once-per", 0, "run the command at most once in each period of this length, on whichever host is first")
	disableEnv(cmd, "try", "once-per") // a variable would also change the meaning of every other lock in the job
	return a.holdFlags(cmd, &f)
}

// A missingDashError is the usage error for a command that does not follow --.
type missingDashError struct{ error }

func (e missingDashError) Unwrap() error { return e.error }

// argsAndCommand requires the named arguments, optionally followed by -- and a command.
func argsAndCommand(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		dash := cmd.ArgsLenAtDash()
		if dash < 0 {
			if len(args) > len(names) {
				example := fmt.Sprintf("%s %s -- %s ...", cmd.CommandPath(), strings.Join(args[:len(names)], " "), args[len(names)])
				return missingDashError{usererr.Usagef("unexpected argument %q (put the command after --): write '%s'", args[len(names)], display.Printable(example))}
			}
			dash = len(args)
		} else if dash == len(args) {
			return usererr.Usagef("no command follows the '--' separator: usage: %s", cmd.UseLine())
		}
		return exactArgs(names...)(cmd, args[:dash])
	}
}

// A lockRequest describes a lock or leadership to hold while a command runs, or until
// interrupted.
type lockRequest struct {
	what           string // "lock" or "election"
	keyspace, name string
	lockFlags
	argv    []string // the command to run; empty to hold the lock until interrupted
	acquire func(ctx context.Context, s client.Strong) (client.Held, error)
	try     bool          // do not wait for the lock
	period  time.Duration // if not 0, the command runs at most once in this period
}

// claim acquires the lock, and also the current period if the request has one.
func (h *lockRequest) claim(ctx context.Context, s client.Strong) (client.Held, error) {
	if h.period == 0 {
		return h.acquire(ctx, s)
	}
	job := cronlock.Job{Keyspace: s, Name: h.name, Period: h.period}
	return job.Claim(ctx, func(ctx context.Context) (client.Held, error) { return h.acquire(ctx, s) })
}

func (h *lockRequest) String() string {
	return h.what + " " + h.keyspace + "/" + display.Printable(h.name)
}

func (a *app) hold(ctx context.Context, h lockRequest) error {
	a.signals.handleHangup()
	if len(h.argv) > 0 {
		path, err := exec.LookPath(h.argv[0])
		if err != nil {
			return errNoCommand(h.argv[0])
		}
		h.argv[0] = path
	}
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	c, err := a.dialer().Connect(dialing)
	if err != nil {
		return err
	}
	defer c.Close()
	s, err := c.Strong(dialing, h.keyspace)
	if err != nil {
		return fmt.Errorf("open keyspace %s: %w", h.keyspace, err)
	}
	if h.try {
		handle := cronlock.WithoutWaiting(c, s)
		defer func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unlockTimeout)
			defer cancel()
			handle.Close(ctx)
		}()
		s = handle
	}
	waiting, cancel := a.deadline(ctx)
	held, err := h.claim(waiting, s)
	cancel()
	switch {
	case errors.As(err, new(*cronlock.EarlierFiringError)):
		fmt.Fprintf(a.stderr, "meshkv: %s: skipped: %v; with --once-per 1m and synchronized clocks, every firing of a crontab line runs once\n", &h, err)
		return nil
	case errors.Is(err, cronlock.ErrAlreadyRun), errors.Is(err, cronlock.ErrBusy) && h.period > 0:
		if isTerminal(a.stderr) { // cron would mail the message
			fmt.Fprintf(a.stderr, "meshkv: %s: skipped: %v\n", &h, err)
		}
		return nil
	case errors.Is(err, client.ErrTimeout):
		return fmt.Errorf("%s: %w; another client probably holds it ('meshkv locks ls %s' shows the holders)", &h, err, h.keyspace)
	case err != nil:
		return fmt.Errorf("%s: %w", &h, err)
	}
	err = a.whileHeld(ctx, &h, held)
	return a.release(ctx, &h, held, err)
}

// whileHeld runs the request's command. Without a command, it waits for an interrupt or
// the loss of the lock.
func (a *app) whileHeld(ctx context.Context, h *lockRequest, held client.Held) error {
	if len(h.argv) == 0 {
		if err := a.printHeld(h, held); err != nil {
			return err
		}
		select {
		case <-held.Lost():
			return nil // the caller's call to release reports that the lock was lost
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return a.supervise(ctx, supervisor.Options{
		Args: h.argv, Env: h.environment(a.addr, held), Abort: held.Lost(), Grace: h.grace,
		OnLinger: func(group int) {
			until := fmt.Sprintf("'kill -- -%d' terminates them, and --grace D would do so automatically", group)
			if h.grace > 0 {
				until = fmt.Sprintf("they will be terminated after --grace %v", h.grace)
			}
			fmt.Fprintf(a.stderr, "meshkv: %s is still held: the command has exited, but processes that it started are still running; %s\n", h, until)
		},
	})
}

// environment returns the additional environment variables for the command.
func (h *lockRequest) environment(addr string, held client.Held) []string {
	token := strconv.FormatUint(uint64(held.Token()), 10)
	env := []string{
		"MESHKV_ADDR=" + addr,
		"MESHKV_KEYSPACE=" + h.keyspace,
		"MESHKV_LOCK=" + h.name,
		"MESHKV_FENCING_TOKEN=" + token,
		"MESHKV_SESSION=" + held.Session().String(),
	}
	if h.what == "election" {
		env = append(env, "MESHKV_ELECTION_TOKEN="+token)
	}
	return env
}

func (a *app) printHeld(h *lockRequest, held client.Held) (err error) {
	switch a.output {
	case formatJSON:
		return a.printJSON(struct {
			Keyspace string              `json:"keyspace"`
			Name     string              `json:"name"`
			Token    client.FencingToken `json:"token"`
			Session  string              `json:"session"`
		}{h.keyspace, h.name, held.Token(), held.Session().String()})
	case formatRaw:
		_, err = fmt.Fprintln(a.stdout, held.Token())
	default:
		_, err = fmt.Fprintf(a.stdout, "%s is held, token %d, until interrupted\n", h, held.Token())
	}
	return err
}

// release releases the lock and returns the command's overall result. The argument err
// is the result of whileHeld. If the lock was lost, release reports that instead of
// err.
func (a *app) release(ctx context.Context, h *lockRequest, held client.Held, err error) error {
	lost := wait.Closed(held.Lost())
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unlockTimeout)
	defer cancel()
	switch unlock := held.Unlock(ctx); {
	case lost, errors.Is(unlock, client.ErrSessionLost), errors.Is(unlock, client.ErrNotHeld):
		text := fmt.Sprintf("%s was lost: another process may hold it", h)
		if len(h.argv) > 0 {
			text = fmt.Sprintf("%s was lost while the command ran: another process may hold it", h)
		}
		return &usererr.Error{Text: text, Cause: client.ErrSessionLost}
	case unlock != nil:
		fmt.Fprintf(a.stderr, "meshkv: %s could not be released, and will expire within %v: %s\n", h, h.ttl, display.OneLine(unlock.Error()))
	}
	return err
}
