package redis

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

func ping(c *conn, args [][]byte) {
	switch {
	case len(args) > 2:
		c.replyErr(rediscmd.ArityError("ping"))
	case len(c.subs.all) > 0 && !c.out.v3:
		c.out.array(2)
		c.out.text("pong")
		c.out.text(string(argument(args, 1)))
	case len(args) == 2:
		c.out.bulk(args[1])
	default:
		c.out.status("PONG")
	}
}

func argument(args [][]byte, i int) []byte {
	if i < len(args) {
		return args[i]
	}
	return nil
}

func echo(c *conn, args [][]byte) { c.out.bulk(args[1]) }

func quit(c *conn, _ [][]byte) {
	c.out.ok()
	c.quit = true
}

// reset implements RESET. It restores the connection's initial state, so that a pool
// can hand it to another user.
func reset(c *conn, _ [][]byte) {
	c.subs.close()
	c.subs.all = nil
	c.stopTracking()
	c.replies = repliesOn
	c.txn, c.watched, c.name, c.out.v3 = nil, watchList{}, "", false
	c.visit.Token = ""
	c.api = c.server.api.For(c.visit)
	c.selectKeyspace(c.server.opts.Keyspace, 0)
	c.out.status("RESET")
}

// auth implements AUTH [name] password. The password is an access token.
func auth(c *conn, args [][]byte) {
	if len(args) > 3 {
		c.replyErr(rediscmd.ErrSyntax)
		return
	}
	name := ""
	if len(args) == 3 {
		name = string(args[1])
	}
	c.replyOK(c.auth(name, string(args[len(args)-1])))
}

func (c *conn) auth(name, token string) error {
	if !c.server.api.Secured() {
		return errorf(textNoPassword)
	}
	if name == "default" { // many clients send this user name automatically
		name = ""
	}
	if err := checkName(name); err != nil {
		return err
	}
	visit := c.visit
	visit.Token = token
	as := c.server.api.For(visit)
	switch err := as.RequireAnyPermission(); {
	case token != "" && errors.Is(err, client.ErrJoining):
		return err
	case token == "" || err != nil:
		return &rediscmd.Error{Code: "WRONGPASS", Text: "invalid username-password pair: the password is an access token, which you can create with 'meshkv token'"}
	}
	c.visit, c.api, c.authenticated = visit, as, true
	if name != "" {
		c.name = name
	}
	return nil
}

// checkName rejects a client name that would not be a single word in CLIENT LIST.
func checkName(name string) error {
	if len(name) > 256 {
		return errorf("Client names have at most 256 bytes.")
	}
	for i := range len(name) {
		if name[i] < '!' || name[i] > '~' {
			return errorf("Client names cannot contain spaces, newlines or special characters.")
		}
	}
	return nil
}

// hello implements HELLO [version [AUTH name password] [SETNAME name]].
func hello(c *conn, args [][]byte) {
	v3 := c.out.v3
	if len(args) > 1 {
		version, err := rediscmd.ParseInteger(args[1])
		if err != nil || version < 2 || version > 3 {
			c.out.fail("NOPROTO", "unsupported protocol version")
			return
		}
		if v3 = version == 3; !v3 && c.tracking != nil {
			c.replyErr(errorf("cannot switch to RESP2 while CLIENT TRACKING is on"))
			return
		}
	}
	for i := 2; i < len(args); i++ {
		err := errorf("syntax error in HELLO option '%.32s'", args[i])
		switch word := strings.ToLower(string(args[i])); {
		case word == "auth" && i+2 < len(args):
			err = c.auth(string(args[i+1]), string(args[i+2]))
			i += 2
		case word == "setname" && i+1 < len(args):
			if err = checkName(string(args[i+1])); err == nil {
				c.name = string(args[i+1])
			}
			i++
		}
		if err != nil {
			c.replyErr(err)
			return
		}
	}
	if err := c.api.RequireAnyPermission(); err != nil {
		c.replyErr(err)
		return
	}
	c.out.v3 = v3
	c.out.dictionary(7)
	c.out.text("server")
	c.out.text("redis")
	c.out.text("version")
	c.out.text(redisVersion)
	c.out.text("proto")
	c.out.integer(int64(2 + b2i(v3)))
	c.out.text("id")
	c.out.integer(c.id)
	c.out.text("mode")
	c.out.text("standalone")
	c.out.text("role")
	c.out.text("master")
	c.out.text("modules")
	c.out.array(0)
}

// clientCommand implements the CLIENT subcommands that set or describe the caller's own
// connection.
func clientCommand(c *conn, args [][]byte) {
	word := strings.ToLower(string(args[1]))
	switch {
	case word == "id" && len(args) == 2:
		c.out.integer(c.id)
	case word == "getname" && len(args) == 2:
		if c.name == "" {
			c.out.null()
			return
		}
		c.out.text(c.name)
	case word == "setname" && len(args) == 3:
		err := checkName(string(args[2]))
		if err == nil {
			c.name = string(args[2])
		}
		c.replyOK(err)
	case word == "setinfo" && len(args) == 4:
		c.replyOK(c.setInfo(strings.ToLower(string(args[2])), string(args[3])))
	case word == "reply" && len(args) == 3:
		if err := c.setReplies(strings.ToLower(string(args[2]))); err != nil || c.replies == repliesOn {
			c.replyOK(err)
		}
	case word == "tracking" && len(args) >= 3:
		c.replyOK(c.setTracking(args[2:]))
	case word == "caching" && len(args) == 3:
		c.replyOK(c.setCaching(strings.ToLower(string(args[2]))))
	case word == "info" && len(args) == 2:
		c.out.text(c.describe() + "\n")
	case word == "list":
		c.out.text(c.describe() + "\n")
	case (word == "no-evict" || word == "no-touch") && len(args) == 3:
		c.out.ok() // accepted and ignored, because keys are never evicted
	default:
		c.replyErr(errorf("unknown subcommand or wrong number of arguments for 'CLIENT %.32s'. Supported subcommands are ID, INFO, LIST, GETNAME, SETNAME, SETINFO, REPLY, TRACKING and CACHING", args[1]))
	}
}

// A replyMode is the state that CLIENT REPLY sets.
type replyMode uint8

const (
	repliesOn replyMode = iota
	repliesOff
	skipNextReply // after CLIENT REPLY SKIP
	skipThisReply // while the next command runs
)

func (c *conn) setReplies(word string) error {
	switch {
	case word == "on":
		c.replies = repliesOn
	case word == "off":
		c.replies = repliesOff
	case word != "skip":
		return rediscmd.ErrSyntax
	case c.replies != repliesOff:
		c.replies = skipNextReply
	}
	return nil
}

// doWithoutReply executes a command after CLIENT REPLY OFF or SKIP. It discards the reply,
// unless the command turns replies on again.
func (c *conn) doWithoutReply(args [][]byte) {
	if c.replies == skipNextReply {
		c.replies = skipThisReply
	}
	start := len(c.out.b)
	c.do(args)
	c.flushSets()
	if c.replies != repliesOn {
		c.out.b = c.out.b[:min(start, len(c.out.b))] // SUBSCRIBE has already sent the buffer
	}
	if c.replies == skipThisReply {
		c.replies = repliesOn
	}
}

func (c *conn) setInfo(what, value string) error {
	if err := checkName(value); err != nil {
		return errorf("%s cannot contain spaces, newlines or special characters.", "lib-name and lib-ver")
	}
	switch what {
	case "lib-name":
		c.library = value
	case "lib-ver":
		c.version = value
	default:
		return errorf("Unrecognized option '%.32s'", what)
	}
	return nil
}

// describe returns the connection's line in CLIENT LIST.
func (c *conn) describe() string {
	return fmt.Sprintf("id=%d addr=%s laddr=%s fd=0 name=%s age=%d idle=0 flags=N db=%s sub=%d user=default lib-name=%s lib-ver=%s resp=%d",
		c.id, c.net.RemoteAddr(), c.net.LocalAddr(), c.name, int(time.Since(c.since).Seconds()), c.database(), len(c.subs.all), c.library, c.version, 2+b2i(c.out.v3))
}

func whoami(c *conn, args [][]byte) {
	if len(args) != 2 || !strings.EqualFold(string(args[1]), "whoami") {
		c.replyErr(errorf("permissions are granted with 'meshkv token', not with ACL"))
		return
	}
	name := c.name
	if name == "" {
		name = "default"
	}
	c.out.text(name)
}
