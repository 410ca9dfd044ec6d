package redis

import (
	"context"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// redisVersion is the Redis version that the server reports. Clients choose their
// commands by it.
const redisVersion = "7.2.0"

// info implements INFO [section ...].
func info(c *conn, args [][]byte) {
	if err := c.api.RequireAnyPermission(); err != nil {
		c.replyErr(err)
		return
	}
	var sections []string
	for _, word := range args[1:] {
		sections = append(sections, strings.ToLower(string(word)))
	}
	var b strings.Builder
	for _, section := range []struct {
		name  string
		write func(b *strings.Builder)
	}{
		{"Server", c.infoServer},
		{"Clients", func(b *strings.Builder) { fmt.Fprintf(b, "connected_clients:%d\r\n", c.server.clients()) }},
		{"Memory", infoMemory},
		{"Stats", c.infoStats},
		{"Replication", func(b *strings.Builder) { b.WriteString("role:master\r\nconnected_slaves:0\r\n") }},
		{"Keyspace", c.infoKeyspace},
	} {
		if len(sections) > 0 && !slices.ContainsFunc(sections, func(word string) bool {
			return word == strings.ToLower(section.name) || word == "all" || word == "default" || word == "everything"
		}) {
			continue
		}
		if b.Len() > 0 {
			b.WriteString("\r\n")
		}
		fmt.Fprintf(&b, "# %s\r\n", section.name)
		section.write(&b)
	}
	c.out.text(b.String())
}

func (c *conn) infoServer(b *strings.Builder) {
	up := time.Since(c.server.started)
	fmt.Fprintf(b, "redis_version:%s\r\nredis_mode:standalone\r\nserver_name:meshkv\r\nmeshkv_version:%s\r\nos:%s %s\r\nprocess_id:%d\r\nuptime_in_seconds:%d\r\nuptime_in_days:%d\r\n",
		redisVersion, c.server.opts.Version, runtime.GOOS, runtime.GOARCH, os.Getpid(), int(up.Seconds()), int(up.Hours())/24)
}

func infoMemory(b *strings.Builder) {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	fmt.Fprintf(b, "used_memory:%d\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n", m.HeapAlloc)
}

func (c *conn) infoStats(b *strings.Builder) {
	var calls, failures uint64
	for _, cmd := range c.server.commands {
		calls += cmd.calls.Load()
		failures += cmd.failures.Load()
	}
	fmt.Fprintf(b, "total_connections_received:%d\r\ntotal_commands_processed:%d\r\ntotal_error_replies:%d\r\n", c.server.accepted(), calls, failures)
}

// infoKeyspace writes the key counts of the databases that the client may see.
func (c *conn) infoKeyspace(b *strings.Builder) {
	r, err := c.call(&client.Call{Op: client.OpKeyspaces})
	if err != nil {
		return
	}
	all, _ := r.Document.([]client.KeyspaceInfo)
	for n := range databases {
		name := c.server.opts.keyspace(n)
		for i := range all {
			if all[i].Name == name && all[i].Keys > 0 {
				size := c.measureDatabase(name, all[i].Keys)
				fmt.Fprintf(b, "db%d:keys=%d,expires=%d,avg_ttl=%d\r\n", n, size.keys, size.expiring, size.averageTTL)
			}
		}
	}
}

// A databaseSize holds the figures of one line of INFO keyspace.
type databaseSize struct {
	keys       int
	expiring   int   // keys with a TTL, or notCounted
	averageTTL int64 // of those keys, in milliseconds, or notCounted
}

const (
	// maxCountedKeys is the size of the largest database whose TTLs INFO counts. Replicas keep
	// no such count, so INFO lists the keys, and some clients send it on every new connection.
	maxCountedKeys = 1000
	// countTimeout limits that listing, which can wait for a replica to catch up.
	countTimeout = 250 * time.Millisecond
	// notCounted replaces an unknown figure. The field cannot be omitted or hold a word,
	// because exporters then discard the whole line, including the number of keys.
	notCounted = -1
)

// measureDatabase counts the TTLs in the local replica of a keyspace that has about the given
// number of keys. It counts only a small keyspace of which the client may read every key.
func (c *conn) measureDatabase(keyspace string, keys int) databaseSize {
	unknown := databaseSize{keys, notCounted, notCounted}
	if keys > maxCountedKeys || !c.api.MayList(keyspace) {
		return unknown
	}
	ctx, cancel := context.WithTimeout(c.context(), countTimeout)
	defer cancel()
	var size databaseSize
	var totalTTL int64
	now := nowMillis()
	for o := (client.ListOptions{KeysOnly: true, Local: true, Limit: maxCountedKeys + 1}); ; {
		r, err := c.api.Call(ctx, &client.Call{Op: client.OpList, Keyspace: keyspace, List: &o})
		if size.keys += len(r.Entries); err != nil || size.keys > maxCountedKeys {
			return unknown
		}
		for i := range r.Entries {
			if expires := r.Entries[i].Expires; !expires.IsZero() {
				size.expiring++
				totalTTL += min(max(expires.UnixMilli()-now, 0), math.MaxInt64/maxCountedKeys)
			}
		}
		if !r.More || len(r.Entries) == 0 {
			size.averageTTL = totalTTL / int64(max(size.expiring, 1))
			return size
		}
		o.After = r.Entries[len(r.Entries)-1].Key
	}
}

// role implements ROLE. Every node accepts writes, so it is a master. Its peers are not
// Redis replicas, and are not listed.
func role(c *conn, _ [][]byte) {
	c.out.array(3)
	c.out.text("master")
	c.out.integer(0)
	c.out.array(0)
}

// clusterCommand implements CLUSTER. Clients recognize a standalone server by its error.
func clusterCommand(c *conn, _ [][]byte) {
	c.out.fail("ERR", "This instance has cluster support disabled")
}

// timeCommand implements TIME with the node's clock.
func timeCommand(c *conn, _ [][]byte) {
	now := time.Now()
	c.out.texts([]string{strconv.FormatInt(now.Unix(), 10), strconv.Itoa(now.Nanosecond() / 1000)})
}

// memory implements MEMORY USAGE key [SAMPLES count]. It replies with the size of the key
// and its contents, without the overhead of storing and replicating them.
func memory(c *conn, args [][]byte) {
	if !strings.EqualFold(string(args[1]), "usage") || len(args) < 3 {
		c.replyErr(errorf("unknown subcommand or wrong number of arguments for 'MEMORY %.32s'. The supported subcommand is USAGE", args[1]))
		return
	}
	if len(args) != 3 && (len(args) != 5 || !strings.EqualFold(string(args[3]), "samples")) {
		c.replyErr(rediscmd.ErrSyntax)
		return
	}
	key := string(args[2])
	t, found, err := c.typeOf(key)
	size := len(key)
	switch {
	case err != nil, !found:
	case t == client.TypeSet, t == client.TypeMap:
		err = c.elements(key, t, client.ElementsOptions{}, func(e *client.Element) error {
			size += len(strings.Join(e.Path, "")) + len(e.Value)
			return nil
		})
	default:
		var e client.Entry
		e, err = c.getString(key)
		size += len(e.Value)
	}
	if err == nil && !found || isAbsent(err) {
		c.out.null()
		return
	}
	c.replyCount(size, err)
}

// config implements CONFIG GET and SET. Clients set notify-keyspace-events before they
// subscribe. The value is stored but has no effect, because every subscriber is
// notified.
func config(c *conn, args [][]byte) {
	switch word := strings.ToLower(string(args[1])); {
	case word == "get" && len(args) > 2:
		// Redis's append-only file survives a crash of the process. With async
		// durability, the last writes do not. CONFIG needs no authentication, so reveal
		// the keyspace's mode only to a client that has a permission.
		appendOnly, appendFsync := "no", "no"
		if c.server.opts.Fsync || c.api.HasAnyPermission() && c.strong() {
			appendOnly, appendFsync = "yes", "always"
		}
		values := [][2]string{
			{"appendfsync", appendFsync}, {"appendonly", appendOnly}, {"databases", strconv.Itoa(databases)}, {"maxmemory", "0"}, {"maxmemory-policy", "noeviction"},
			{"notify-keyspace-events", *c.server.notify.Load()}, {"save", ""}, {"timeout", "0"},
		}
		values = slices.DeleteFunc(values, func(v [2]string) bool {
			return !slices.ContainsFunc(args[2:], func(pattern []byte) bool { return rediscmd.Match(strings.ToLower(string(pattern)), v[0]) })
		})
		c.out.dictionary(len(values))
		for _, v := range values {
			c.out.text(v[0])
			c.out.text(v[1])
		}
	case word == "set" && len(args) == 4 && strings.EqualFold(string(args[2]), "notify-keyspace-events"):
		flags := string(args[3])
		if len(flags) > 32 || strings.Trim(flags, "AKEg$lshzxetdmno") != "" {
			c.replyErr(errorf("CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. Use 'Ag$lshzxeKEtmdno'."))
			return
		}
		c.server.notify.Store(&flags)
		c.out.ok()
	case word == "set":
		c.replyErr(errorf("only notify-keyspace-events can be set with CONFIG SET. For the settings of meshkv itself, see 'meshkv agent --help'"))
	default:
		c.replyErr(errorf("unknown subcommand or wrong number of arguments for 'CONFIG %.32s'. Supported subcommands are GET and SET", args[1]))
	}
}

// commandCommand implements COMMAND [COUNT | INFO name ... | DOCS name ... | LIST].
func commandCommand(c *conn, args [][]byte) {
	word := strings.ToLower(string(argument(args, 1)))
	names := args[min(len(args), 2):]
	var all []*command
	for _, name := range names {
		all = append(all, c.server.lookup(name))
	}
	if len(names) == 0 {
		all = c.server.sorted()
	}
	switch word {
	case "count":
		c.out.integer(int64(len(all)))
	case "", "info":
		c.out.array(len(all))
		for _, cmd := range all {
			if cmd == nil {
				c.out.null()
				continue
			}
			c.describeCommand(cmd)
		}
	case "docs":
		all = slices.DeleteFunc(all, func(cmd *command) bool { return cmd == nil })
		c.out.dictionary(len(all))
		for _, cmd := range all {
			c.out.text(cmd.name)
			c.out.dictionary(1)
			c.out.text("summary")
			c.out.text("See docs/redis/commands.md of meshkv.")
		}
	case "list":
		c.out.array(len(all))
		for _, cmd := range all {
			c.out.text(cmd.name)
		}
	default:
		c.replyErr(errorf("unknown subcommand 'COMMAND %.32s'. Supported subcommands are COUNT, DOCS, INFO and LIST", args[1]))
	}
}

func (c *conn) describeCommand(cmd *command) {
	c.out.array(6)
	c.out.text(cmd.name)
	c.out.integer(int64(cmd.arity))
	c.out.set(1)
	if cmd.write {
		c.out.status("write")
	} else {
		c.out.status("readonly")
	}
	c.out.integer(int64(cmd.keys.first))
	c.out.integer(int64(cmd.keys.last))
	c.out.integer(int64(cmd.keys.step))
}
