package rediscopy

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/usererr"
)

// An Endpoint is a database at one side of a copy.
type Endpoint struct {
	Addr           string // HOST:PORT
	DB             int
	User, Password string
	TLS            bool
	Roots          *x509.CertPool // CAs for TLS; default: those of the system
	Timeout        time.Duration  // for connecting and for each command; 0 means none
	// Dial opens a TCP connection. Default: net.Dialer.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// ParseURL parses [redis://][USER:PASSWORD@]HOST[:PORT][/DB]. The scheme rediss selects TLS.
// Its errors do not quote the URL, which may contain a password.
func ParseURL(text string) (Endpoint, error) {
	if !strings.Contains(text, "://") {
		text = "redis://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.RawQuery != "" || u.Scheme != "redis" && u.Scheme != "rediss" {
		return Endpoint{}, errors.New("use redis://HOST:PORT/DB, or rediss:// for TLS")
	}
	db, err := strconv.ParseUint(cmp.Or(strings.Trim(u.Path, "/"), "0"), 10, 31)
	if err != nil {
		return Endpoint{}, errors.New("the database must be a number, as in redis://HOST:PORT/1")
	}
	e := Endpoint{Addr: net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "6379")), DB: int(db), TLS: u.Scheme == "rediss", User: u.User.Username()}
	var both bool
	if e.Password, both = u.User.Password(); !both { // like redis-cli, take a single word as the password
		e.User, e.Password = "", e.User
	}
	return e, nil
}

// A database is a pool of connections to an endpoint. It is safe for concurrent use.
type database struct {
	role role
	pool *redis.Pool
}

// A role describes one side of a copy in errors.
type role struct {
	name       string
	refusedFix string // the advice if the server refuses the connection
}

var (
	sourceRole      = role{"source", "check the host and port of FROM, and that the server is running"}
	destinationRole = role{"destination", "check the host and port of TO; an agent needs --redis"}
)

func open(r role, e Endpoint) database {
	return database{r, &redis.Pool{MaxIdle: workers, DialContext: func(ctx context.Context) (redis.Conn, error) {
		if e.Timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, e.Timeout)
			defer cancel()
		}
		return redis.DialContext(ctx, "tcp", e.Addr, redis.DialContextFunc(e.Dial), redis.DialDatabase(e.DB),
			redis.DialUsername(e.User), redis.DialPassword(e.Password), redis.DialReadTimeout(e.Timeout), redis.DialWriteTimeout(e.Timeout),
			redis.DialUseTLS(e.TLS), redis.DialTLSConfig(&tls.Config{RootCAs: e.Roots}))
	}}}
}

// do executes one command.
func (d database) do(ctx context.Context, command string, args ...any) (reply any, err error) {
	conn, err := d.pool.GetContext(ctx)
	if err == nil {
		defer conn.Close()
		reply, err = redis.DoContext(conn, ctx, command, args...)
	}
	if oserr.Is(err, syscall.ECONNREFUSED) {
		err = usererr.WithFix(err, d.role.refusedFix)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.role.name, err)
	}
	return reply, nil
}

// scan executes SCAN, SSCAN or HSCAN, and returns the next cursor and the items.
func (d database) scan(ctx context.Context, command string, args ...any) (next string, items []string, err error) {
	reply, err := redis.Values(d.do(ctx, command, append(args, "COUNT", scanCount)...))
	if err == nil {
		_, err = redis.Scan(reply, &next, &items)
	}
	return next, items, err
}

// info returns the server's INFO, or "" if the server is usable but does not offer INFO.
func (d database) info(ctx context.Context) (string, error) {
	text, err := redis.String(d.do(ctx, "INFO"))
	if rejectedWith(err, "") {
		_, err = d.do(ctx, "PING")
	}
	return text, err
}

// deadline returns when a key expires, in Unix milliseconds on this machine's clock, so
// that the servers' clocks need not agree. It returns 0 for no expiry, and redis.ErrNil if
// the key does not exist.
func (d database) deadline(ctx context.Context, key string) (int64, error) {
	switch ms, err := redis.Int64(d.do(ctx, "PTTL", key)); {
	case err != nil || ms == -1:
		return 0, err
	case ms < 0:
		return 0, redis.ErrNil
	default:
		return time.Now().UnixMilli() + ms, nil
	}
}

// millisUntil returns the TTL that remains until a deadline, at least 1.
func millisUntil(deadline int64) int64 { return max(deadline-time.Now().UnixMilli(), 1) }

// rejectedWith reports whether err is an error reply that starts with one of the prefixes.
func rejectedWith(err error, prefixes ...string) bool {
	reply, ok := errors.AsType[redis.Error](err)
	return ok && slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(string(reply), p) })
}
