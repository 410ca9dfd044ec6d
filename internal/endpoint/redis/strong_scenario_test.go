package redis_test

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// strongScenario has one command per line, followed by Redis's reply as a wire shows it.
// A line that starts with "!" needs a cluster in which all members support programs.
const strongScenario = `
FLUSHDB => OK
SET a 1 NX => OK
SET a 2 NX => nil
SET a 2 NX GET => 1
SET a 2 XX GET => 1
SET b 2 XX => nil
SET a 1 NX XX => -ERR syntax error
SET a 1 EX 10 KEEPTTL => -ERR syntax error
SET a 1 EX => -ERR syntax error
SET a 1 EX 0 => -ERR invalid expire time in 'set' command
SET a 1 EX 9223372036854775807 => -ERR invalid expire time in 'set' command
SET a 1 PX x => -ERR value is not an integer or out of range
SETEX a -1 x => -ERR invalid expire time in 'setex' command
SETNX a 3 => 0
GETSET a 40 => 2
INCRBY a 3 => 43
DECR a => 42
DECRBY a -9223372036854775808 => -ERR decrement would overflow
INCRBY a 9223372036854775807 => -ERR increment or decrement would overflow
INCRBY a +1 => -ERR value is not an integer or out of range
APPEND a x => 3
INCR a => -ERR value is not an integer or out of range
INCRBYFLOAT a 1 => -ERR value is not a valid float
INCRBYFLOAT f 10.5 => 10.5
INCRBYFLOAT f 0.25 => 10.75
INCRBYFLOAT f inf => -ERR increment would produce NaN or Infinity
STRLEN a => 3
GETRANGE a 1 -1 => 2x
GETRANGE a 0 -100 => 4
GETRANGE a -1 -2 =>
GETRANGE none 0 -1 =>
TYPE a => string
TYPE none => none
GETDEL a => 42x
GETDEL a => nil
SET e "" => OK
MSET a 1 b 2 a 3 => OK
MGET a none e b => [3 nil  2]
MSET a 1 b => -ERR wrong number of arguments for 'mset' command
MSETNX c 1 a 1 => 0
MSETNX c 1 d 1 c 2 => 1
MGET a c d => [3 2 1]
EXISTS a a none => 2
DEL c d d none => 2
DBSIZE => 4
KEYS [a] => [a]
SCAN 0 MATCH b* COUNT 100 => [0 [b]]
TTL a => -1
TTL none => -2
EXPIRE none 100 => 0
EXPIRE a 100 XX => 0
EXPIRE a 100 GT => 0
EXPIRE a 100 NX => 1
EXPIRE a 200 NX => 0
EXPIRE a 200 LT => 0
EXPIRE a 200 XX GT => 1
EXPIRE a 1 NX GT => -ERR NX and XX, GT or LT options at the same time are not compatible
EXPIRE a 1 GT LT => -ERR GT and LT options at the same time are not compatible
EXPIRE a 1 SOON => -ERR Unsupported option SOON
INCR a => 4
APPEND a 0 => 2
SET a 5 KEEPTTL => OK
TTL a => 200
GETEX a EX 300 => 5
TTL a => 300
GETEX a PERSIST => 5
PERSIST a => 0
GETEX a KEEPTTL => -ERR syntax error
GETEX none EX 1 => nil
PSETEX a 90000 6 => OK
TTL a => 90
SET a 7 => OK
TTL a => -1
!SET a 1 EX 315360000 => OK
!TTL a => 315360000
!PEXPIREAT a 4102444800600 => 1
!PEXPIRETIME a => 4102444800600
!EXPIRETIME a => 4102444801
!SET short 1 PX 1 => OK
EXPIRE a -1 => 1
SET b 1 PXAT 1 => OK
EXISTS a b => 0
MULTI => OK
SET a x EX 100 => QUEUED
INCR a => QUEUED
SET a 1 BOGUS => QUEUED
MSETNX a 1 z 1 => QUEUED
APPEND a y => QUEUED
PING => QUEUED
UNWATCH => QUEUED
GET a => QUEUED
EXEC => [OK -ERR value is not an integer or out of range -ERR syntax error 0 2 PONG OK xy]
TTL a => 100
MULTI => OK
EXEC => []
WATCH a => OK
DEL a => 1
MULTI => OK
SET a 1 => QUEUED
EXEC => *-1
MULTI => OK
SET a 1 => QUEUED
GET => -ERR wrong number of arguments for 'get' command
EXEC => -EXECABORT Transaction discarded because of previous errors.
!MULTI => OK
!FLUSHDB => QUEUED
!SET a 1 => QUEUED
!KEYS * => QUEUED
!DBSIZE => QUEUED
!EXEC => [OK OK [a] 1]
MEMORY USAGE none => nil
WAIT 0 x => -ERR timeout is not an integer or out of range
WAIT 0 -1 => -ERR timeout is negative
CLUSTER SLOTS => -ERR This instance has cluster support disabled
FLUSHALL NOW => -ERR syntax error
FLUSHALL ASYNC => OK
DBSIZE => 0
`

// playStrong plays strongScenario over one connection.
func playStrong(t *testing.T, addr address, upgraded bool, setup ...string) {
	t.Helper()
	w, began := openWire(t, addr, setup...), time.Now()
	for line := range strings.Lines(strings.TrimSpace(strongScenario)) {
		line, needsUpgrade := strings.CutPrefix(line, "!")
		if needsUpgrade && !upgraded {
			continue
		}
		command, want, _ := strings.Cut(line, " =>")
		want = strings.TrimSpace(want)
		if got := w.do(command); got != want && !(strings.HasPrefix(command, "TTL ") && isLeft(got, want, time.Since(began))) {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

// The scenario runs at a server, and at an agent that forwards its commands.
func TestStrongScenario(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1, Agents: 1})
		for _, addr := range addrs {
			playStrong(t, addr, true, "SELECT 1")
		}
	})
}
