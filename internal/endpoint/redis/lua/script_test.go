package lua

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var testLimits = Limits{Steps: 300_000, Time: time.Minute, Memory: 1 << 20}

// echo replies to each command with its arguments.
func echo(args [][]byte) (rediscmd.Value, error) {
	reply := rediscmd.Value{Kind: rediscmd.Array}
	for _, arg := range args {
		reply.Items = append(reply.Items, rediscmd.Value{Kind: rediscmd.Bulk, Bytes: arg})
	}
	return reply, nil
}

func run(ctx context.Context, source string, limits Limits, commands Commands) (rediscmd.Value, error) {
	script, err := Compile(source)
	if err != nil {
		return errorReply(err.Error()), nil
	}
	return script.Run(ctx, Invocation{Keys: [][]byte{[]byte("k")}, Args: [][]byte{[]byte("v")}, Commands: commands, Limits: limits})
}

// format returns a reply in the notation of testdata/replies.txt.
func format(v rediscmd.Value) string {
	switch v.Kind {
	case rediscmd.Null:
		return "nil"
	case rediscmd.Int:
		return strconv.FormatInt(v.Int, 10)
	case rediscmd.Err:
		return "error: " + string(v.Bytes)
	case rediscmd.Array:
		items := make([]string, len(v.Items))
		for i := range items {
			items[i] = format(v.Items[i])
		}
		return fmt.Sprint(items)
	}
	return strconv.Quote(string(v.Bytes))
}

func checkReply(t *testing.T, source, want string, commands Commands) {
	t.Helper()
	reply, err := run(t.Context(), source, Limits{Steps: 1e6, Time: time.Minute, Memory: 64 << 20}, commands)
	got := format(reply)
	part, isError := strings.CutPrefix(want, "error: ")
	if err != nil || got != want && !(isError && reply.Kind == rediscmd.Err && strings.Contains(got, part)) {
		t.Errorf("%.300s\n got %.300s, %v\nwant %s", source, got, err, want)
	}
}

// recordedReplies returns the scripts in testdata/replies.txt, each with its reply.
func recordedReplies(t testing.TB) (cases [][2]string) {
	text, err := os.ReadFile("testdata/replies.txt")
	for line := range strings.Lines(string(text)) {
		if source, want, ok := strings.Cut(strings.TrimSpace(line), " --> "); ok {
			cases = append(cases, [2]string{source, want})
		}
	}
	if len(cases) == 0 {
		t.Fatal("found no scripts:", err)
	}
	return cases
}

func TestRepliesAreThoseOfRedis(t *testing.T) {
	for _, c := range recordedReplies(t) {
		checkReply(t, c[0], c[1], echo)
	}
}

func TestSource(t *testing.T) {
	for source, want := range map[string]string{
		"":                                     "nil",
		"\ufefflocal a = 1\r\nreturn a\r\n":    "1",
		"#!lua flags=no-writes\nerror('here')": "error: user_script:2: here",
		"#!lua flags=fast\nreturn 1":           "error: unexpected flag",
		"#!python\nreturn 1":                   "error: unexpected engine",
		`return math.max(("0"):rep(1e6))`:      "0",
		`local s = ("ab"):rep(40) return {(s .. s .. "c"):find(s .. "c", 1, true)}`:    "[81 161]",
		"return #{" + strings.Repeat("function() end,", 1001) + "}":                    "1001",
		"return #{" + strings.Repeat("1,", 26_000) + "}":                               "26000",
		"local t = {" + strings.Repeat("1,", 50) + "tostring(2)} return {t[1], t[51]}": `[1 "2"]`,
		"local " + strings.Repeat("a,", 300) + "a":                                     "error: too many local variables",
		"goto l ::l::":                                   "error: goto is not part of Lua 5.1",
		"local t = {} t[1] = t return t":                 "error: nested more than",
		"return " + strings.Repeat("not ", 10_000) + "1": "error: too many syntax levels",
		strings.Repeat(" ", scriptcache.MaxSource+1):     "error: pass data in ARGV",
	} {
		checkReply(t, source, want, echo)
	}
}

func TestSyntaxErrors(t *testing.T) {
	for source, want := range map[string]string{
		"return (":              "user_script at EOF: syntax error",
		"\nreturn )":            "user_script line:2(column:8) near ')': syntax error",
		"return 1 'goto'":       "near 'goto': syntax error",
		"return 1 [[one\ntwo]]": "near 'one two': syntax error",
	} {
		checkReply(t, source, "error: "+want, echo)
	}
}

// The cache counts only the source of a script, so the compiled form must not be far larger.
func TestCompiledScriptIsCompact(t *testing.T) {
	const functions = 500
	variables := "v"
	for i := range 200 {
		variables += ",v" + strconv.Itoa(i)
	}
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	for _, source := range []string{
		"return {" + strings.Repeat("function() end,", functions) + "}",
		"local " + variables + " return " + strings.Repeat("function() return ", functions) + variables + strings.Repeat(" end", functions),
	} {
		before := heap()
		script, err := Compile(source)
		if size := (heap() - before) / functions; err != nil || size > 2048 {
			t.Errorf("%.30s: a function takes %d bytes; error: %v", source, size, err)
		}
		runtime.KeepAlive(script)
	}
}

// Version 0.3 allowed one element for every 48 bytes of the limit.
func TestGrowingArrayFitsTheLimit(t *testing.T) {
	const elements = 1 << 20 / 48
	reply, err := run(t.Context(), fmt.Sprintf("local t = {} for i = 1, %d do t[i] = i end return #t", elements), testLimits, echo)
	if err != nil || reply.Int != elements {
		t.Errorf("got %s, %v", format(reply), err)
	}
}

// Keys that collide can make one resize take quadratic time.
func TestResizeCanBeInterrupted(t *testing.T) {
	s := newSandbox()
	full := s.singleField("key", "value")
	m, finish := startMeter(t.Context(), Invocation{Limits: Limits{Steps: 1}}) // has no time left
	defer finish()
	s.meter = m
	m.interrupted.Store(true)
	if _, stopped := catch(func() { s.resize(full, 0, 1) }).(stop); !stopped {
		t.Error("the resize has ignored the time limit")
	}
}

func TestCommands(t *testing.T) {
	checkReply(t, `return redis.call("SET", 1, 0.1, 1700000000123456, 1e100)`, `["SET" "1" "0.1" "1700000000123456" "1e+100"]`, echo)
	failing := func([][]byte) (rediscmd.Value, error) { return errorReply("NOPERM no"), nil }
	checkReply(t, `redis.call("GET") return 1`, "error: NOPERM no script: ", failing)
	checkReply(t, `return redis.pcall("GET").err`, `"NOPERM no"`, failing)
	checkReply(t, `return {pcall(redis.call, "GET")}`, `[nil "NOPERM no"]`, failing)

	lost := errors.New("lost")
	_, err := run(t.Context(), `pcall(redis.pcall, "GET") return 1`, testLimits, func([][]byte) (rediscmd.Value, error) { return rediscmd.Value{}, lost })
	if err != lost {
		t.Errorf("got %v, want the command's error, which a script cannot catch", err)
	}
}

// Sandboxes are reused, so no script may reach the host or leave anything for the next one.
func TestScriptsAreIsolated(t *testing.T) {
	for _, name := range strings.Fields("io debug package channel loadfile dofile require module print getfenv setfenv newproxy") {
		checkReply(t, "return "+name, "error: nonexistent global variable", echo)
	}
	checkReply(t, `
		local seen, count = {[KEYS] = true, [ARGV] = true}, 0
		local function visit(v)
			if type(v) ~= "table" or seen[v] then return end
			seen[v], count = true, count + 1
			assert(not pcall(function() v.leak = 1 end))
			assert(not pcall(rawset, v, "leak", 1))
			assert(not pcall(table.insert, v, 1))
			assert(not pcall(setmetatable, v, nil))
			visit(getmetatable(v))
			for _, inner in pairs(v) do visit(inner) end
		end
		visit(_G) visit(getmetatable(""))
		return count`, "9", echo)
}

// These values have the most keys and the most tables that fit in the largest value of a keyspace.
func TestAnyValueCanBeDecoded(t *testing.T) {
	script, _ := Compile("return #cjson.decode(ARGV[1])")
	for _, element := range []string{`{"":0}`, strings.Repeat("[", 999) + strings.Repeat("]", 999)} {
		count := program.MaxValue/(len(element)+1) - 1
		text := "[" + strings.Repeat(element+",", count-1) + element + "]"
		reply, err := script.Run(t.Context(), Invocation{Args: [][]byte{[]byte(text)}, Limits: Limits{Steps: 20e6, Time: time.Minute, Memory: 64 << 20}})
		if err != nil || reply.Int != int64(count) {
			t.Errorf("%d times %.10s: got %s, %v", count, element, format(reply), err)
		}
	}
}

// Each script is stopped, and allocates little more than its limit on the way.
func TestRunawayScriptsAreStopped(t *testing.T) {
	const (
		loops     = "instructions"
		allocates = "allocated"
		prelude   = `local big, t = ("x"):rep(50000), {} `
	)
	allowed := 8 * uint64(testLimits.Memory)
	if tier.Race { // the runtime then allocates 16 bytes for each boxed number, instead of 8
		allowed *= 2
	}
	for source, want := range map[string]string{
		`while true do end`:                                                                       loops,
		`local function f() return f() end f()`:                                                   loops,
		`while true do pcall(function() while true do end end) end`:                               loops,
		`xpcall(error, function() while true do end end) return 1`:                                loops,
		`return ("a"):rep(40):find(("a*"):rep(40) .. "b")`:                                        loops,
		`return big:find(".-y")`:                                                                  loops,
		`big = ("a" .. ("b"):rep(31)):rep(9000) return big:find(big:sub(1, 1e5) .. "c", 1, true)`: loops,
		`return cjson.decode(("1"):rep(4e5))`:                                                     loops,
		`return tonumber(("1"):rep(4e5), 16)`:                                                     loops,
		`table.insert(t, -1e9, 1)`:                                                                loops,
		`while true do redis.call("ECHO", big) end`:                                               allocates,
		`return big:rep(1e18)`:                                                                    allocates,
		`pcall(string.rep, "x", 1e9) return 1`:                                                    allocates,
		`while true do big = big .. big end`:                                                      allocates,
		`while true do t[#t + 1] = big:upper() end`:                                               allocates,
		`for i = 1, 1e9 do t[i] = i end`:                                                          allocates,
		`for i = 1, 1e9 do t[-i], t[i + 0.5] = i, i end`:                                          allocates,
		`while true do t = {t} end`:                                                               allocates,
		`while true do local u = {} u.next = t t = u end`:                                         allocates,
		`while true do local u = t t = function() return u end end`:                               allocates,
		`while true do local u = t local function f() return u end t = f end`:                     allocates,
		`while true do t = {t, unpack(t, 2, 5000)} end`:                                           allocates,
		`for i = 1, 1e9 do rawset(t, 6e7 + i, 1) end`:                                             allocates,
		`for i = 1, 1e9 do table.insert(t, 6e7 + i, 1) end`:                                       allocates,
		`local u = setmetatable({}, {__newindex = t}) for i = 1, 1e9 do u[i] = 1 end`:             allocates,
		`local function f() return 1 + f() end f()`:                                               allocates,
		`local function f(...) return f(1, ...) + 1 end f()`:                                      allocates,
		`for i = 1, 1000 do t[i] = big end return table.concat(t)`:                                allocates,
		`for i = 1, 1000 do t[i] = big end return t`:                                              allocates,
		`for i = 1, 1000 do t[i] = big end return ("%s"):rep(999):format(unpack(t))`:              allocates,
		`return big:gsub(".", big)`:                                                               allocates,
		`t = {big} for i = 1, 60 do t = {t, t} end return cjson.encode(t)`:                        allocates,
		`for i = 1, 60 do t = {t, t} end return t`:                                                allocates,
		`return cjson.decode("[" .. ("[1],"):rep(20000) .. "1]")`:                                 allocates,
		`while true do t[#t + 1] = select(2, pcall(function() error(big) end)) end`:               allocates,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		reply, err := run(t.Context(), prelude+source, testLimits, echo)
		runtime.ReadMemStats(&after)
		if !errors.Is(err, ErrLimit) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %.100s, %v; want an error with %q", source, format(reply), err, want)
		}
		if got := after.TotalAlloc - before.TotalAlloc; got > allowed {
			t.Errorf("%s: allocated %d bytes with a limit of %d", source, got, testLimits.Memory)
		}
	}
}

func TestTimeLimitAndContextStopScripts(t *testing.T) {
	limits := Limits{Steps: 1<<31 - 1, Time: time.Millisecond, Memory: 1 << 20}
	if _, err := run(t.Context(), "while true do end", limits, echo); !errors.Is(err, ErrLimit) || !strings.Contains(err.Error(), "longer than") {
		t.Errorf("got %v, want the time limit", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	limits.Time = time.Hour
	if _, err := run(ctx, "while true do end", limits, echo); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
}

// No script may crash the process, or make the interpreter panic.
func FuzzScript(f *testing.F) {
	for _, c := range recordedReplies(f) {
		f.Add(c[0])
	}
	f.Fuzz(func(t *testing.T, source string) {
		_, err := run(t.Context(), source, Limits{Steps: 10_000, Time: time.Minute, Memory: 1 << 20}, echo)
		if err != nil && !errors.Is(err, ErrLimit) {
			t.Fatal(err)
		}
	})
}
