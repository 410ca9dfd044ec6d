package commands

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/rediscopy"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A redisSide holds the flags for the source or the destination of copy-redis.
type redisSide struct{ passwordFile, caFile string }

func (a *app) copyRedisCommand() *cobra.Command {
	var (
		o        rediscopy.Options
		from, to redisSide
	)
	cmd := &cobra.Command{
		Use:   "copy-redis FROM TO",
		Short: "Copy a database from Redis to an agent with --redis, or back",
		Long: "Copy the strings, sets and hashes of one Redis database, with their TTLs. FROM and TO are URLs of Redis servers or\n" +
			"of agents with --redis: redis://HOST:PORT/DB, or rediss:// for TLS. Keys that exist at TO are replaced, so an\n" +
			"interrupted copy can be repeated. The copy is not a snapshot: stop the writers first.\n\n" +
			"Each key that cannot be copied is listed on stderr with the reason, and the exit code is then 1.",
		Example: "  meshkv copy-redis redis://127.0.0.1:6379/0 redis://127.0.0.1:6380/1\n" +
			"  meshkv copy-redis redis://cache:6379 rediss://host-1:6379 --to-password-file token --to-ca-file ca.pem",
		Args: exactArgs("FROM", "TO"),
		RunE: func(cmd *cobra.Command, args []string) error {
			source, err := a.redisEndpoint("FROM", args[0], from)
			if err != nil {
				return err
			}
			destination, err := a.redisEndpoint("TO", args[1], to)
			if err != nil {
				return err
			}
			if source.Addr == destination.Addr && source.DB == destination.DB {
				return usererr.Usagef("FROM and TO are the same database")
			}
			o.Note = func(text string) { fmt.Fprintln(a.stderr, text) }
			o.Skipped = func(key, reason string) { fmt.Fprintf(a.stderr, "skipped %q: %s\n", key, display.Printable(reason)) }
			res, err := rediscopy.Copy(cmd.Context(), source, destination, o)
			if err != nil {
				return fmt.Errorf("copy stopped after %s: %w", display.Keys(res.Copied), err)
			}
			if err := a.printCopyResult(res); err != nil || res.Skipped == 0 {
				return err
			}
			return fmt.Errorf("the copy is incomplete: skipped %s, listed above", display.Keys(res.Skipped))
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Match, "match", "", "copy only the keys that match this glob pattern, such as 'session:*'")
	f.BoolVar(&o.DryRun, "dry-run", false, "count the keys and check their types, without writing")
	f.StringVar(&from.passwordFile, "from-password-file", "", "file with the password or access token for FROM")
	f.StringVar(&to.passwordFile, "to-password-file", "", "file with the password or access token for TO")
	f.StringVar(&from.caFile, "from-ca-file", "", "PEM file with the CA of FROM (default: the system's CAs)")
	f.StringVar(&to.caFile, "to-ca-file", "", "PEM file with the CA of TO (default: the system's CAs)")
	f.Duration("timeout", 30*time.Second, "give up when a server does not answer for this long; 0 never gives up")
	disableEnv(cmd, "match")
	return cmd
}

// redisEndpoint returns the database that the argument with the given name describes.
func (a *app) redisEndpoint(name, url string, side redisSide) (rediscopy.Endpoint, error) {
	e, err := rediscopy.ParseURL(url)
	if err != nil {
		return e, usererr.Usagef("%s: %w", name, err)
	}
	e.Timeout, e.Dial = a.timeout, a.sys.Dial
	flag := "--" + strings.ToLower(name)
	if side.passwordFile != "" {
		text, err := textfile.ReadFile(side.passwordFile)
		if e.Password = strings.TrimRight(string(text), "\r\n"); err == nil && e.Password == "" {
			err = errors.New("the file is empty")
		}
		if err != nil {
			return e, usererr.Usagef("%s-password-file: %w", flag, err)
		}
	}
	if side.caFile != "" {
		text, err := textfile.ReadFile(side.caFile)
		switch e.Roots = x509.NewCertPool(); {
		case err != nil:
			return e, usererr.Usagef("%s-ca-file: %w", flag, err)
		case !e.Roots.AppendCertsFromPEM(text):
			return e, usererr.Usagef("%s-ca-file: the file has no PEM certificate", flag)
		case !e.TLS:
			return e, usererr.Usagef("%s-ca-file needs TLS: start %s with rediss://", flag, name)
		}
	}
	return e, nil
}

func (a *app) printCopyResult(r rediscopy.Result) error {
	switch a.output {
	case formatJSON:
		return a.printJSON(r)
	case formatRaw:
		_, err := fmt.Fprintln(a.stdout, r.Copied)
		return err
	}
	would := ""
	if r.DryRun {
		would = "would be "
	}
	_, err := fmt.Fprintf(a.stdout, "%s %scopied, %s skipped, %s expired or deleted meanwhile\n",
		display.Keys(r.Copied), would, display.Thousands(r.Skipped), display.Thousands(r.Vanished))
	return err
}
