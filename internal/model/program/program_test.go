package program

import (
	"errors"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Package machine tests the steps against a model. These tests cover numbers, limits and the
// encoding.

// emptyView is a keyspace without keys or sessions.
type emptyView struct{}

func (emptyView) Now() int64                            { return 1000 }
func (emptyView) Revision() uint64                      { return 1 }
func (emptyView) Get(string) (Entry, bool)              { return Entry{}, false }
func (emptyView) Scan(string, string, func(Entry) bool) {}
func (emptyView) Changed(Guard) bool                    { return false }
func (emptyView) Session(uint64) Status                 { return NoSession }
func (emptyView) Delayed(string) bool                   { return false }

func set(key, value string) Step { return Step{Op: OpSet, Key: key, Value: []byte(value)} }

func TestStepsOnValues(t *testing.T) {
	add := func(n int64) Step { return Step{Op: OpAdd, N: n} }
	addFloat := func(text string) Step { return Step{Op: OpAddFloat, Value: []byte(text)} }
	for _, c := range []struct {
		value  string
		step   Step
		status Status
		want   string // the value afterwards, if the step succeeds
	}{
		{"41", add(1), OK, "42"}, {"-1", add(0), OK, "-1"}, {"-1", add(math.MinInt64 + 1), OK, "-9223372036854775808"},
		{"1", add(math.MaxInt64), Overflow, ""}, {"-1", add(math.MinInt64), Overflow, ""},
		{"", add(1), NotInteger, ""}, {"+1", add(1), NotInteger, ""}, {"01", add(1), NotInteger, ""}, {"-0", add(1), NotInteger, ""},
		{" 1", add(1), NotInteger, ""}, {"9223372036854775808", add(-1), NotInteger, ""},
		{"0.1", addFloat("0.2"), OK, "0.3"}, {"10.50", addFloat("0.1"), OK, "10.6"}, {"5.0e3", addFloat("2.0e2"), OK, "5200"},
		{"1", addFloat("-1"), OK, "0"}, {"0", addFloat("-1e-18"), OK, "0"}, {"0", addFloat("1e-4000"), OK, "0"},
		{"9007199254740993", addFloat("2"), OK, "9007199254740995"},
		{"1e4932", addFloat("1e4932"), Overflow, ""}, {"1", addFloat("inf"), Overflow, ""}, {"-inf", addFloat("+inf"), Overflow, ""},
		{"x", addFloat("1"), NotFloat, ""}, {"", addFloat("1"), NotFloat, ""}, {"1", addFloat("nan"), NotFloat, ""}, {"1 ", addFloat("1"), NotFloat, ""},
		{"1", addFloat("1e5000"), NotFloat, ""}, {"1", addFloat("1e-9999999999"), NotFloat, ""}, {"1", addFloat("1p3"), NotFloat, ""},
		{"a", Step{Op: OpAppend, Value: make([]byte, MaxValue)}, ValueTooLong, ""},
		{"a", Step{Op: OpSet, Expiry: Expiry{After, math.MaxInt64}}, Overflow, ""},
		{"a", Step{Op: OpExpire, Expiry: Expiry{At, MaxTime + 1}}, Overflow, ""},
	} {
		if c.step.Key = "k"; c.status != OK {
			c.want = c.value
		}
		out, writes, err := Evaluate(emptyView{}, &Program{Steps: []Step{set("k", c.value), c.step}})
		if err != nil || out.Results[1].Status != c.status || string(writes[0].Value) != c.want {
			t.Errorf("%q and operation %d with %.20q, %d: got %+v, %.40q, %v; want status %d and %q",
				c.value, c.step.Op, c.step.Value, c.step.N, out.Results[1], writes[0].Value, err, c.status, c.want)
		}
	}
}

func TestLimitsFailTheWholeProgram(t *testing.T) {
	big := set("k", strings.Repeat("x", 1<<20))
	var many []Step
	for i := range 1025 {
		many = append(many, set(strconv.Itoa(i), ""))
	}
	repeat := func(s Step, n int) []Step { return slices.Repeat([]Step{s}, n) }
	for name, c := range map[string]struct {
		steps []Step
		want  error
	}{
		"most steps":     {repeat(Step{Op: OpAdd, Key: "k", N: 1}, MaxSteps), nil},
		"too many steps": {repeat(Step{Op: OpAdd, Key: "k", N: 1}, MaxSteps+1), ErrTooLarge},
		"results":        {append(repeat(big, 1), repeat(Step{Op: OpGet, Key: "k"}, 4)...), ErrTooLarge},
		"no values":      {append(repeat(big, 1), repeat(Step{Op: OpGet, Key: "k", NoValues: true}, 4)...), nil},
		"copies":         {append(repeat(big, 1), repeat(Step{Op: OpAppend, Key: "k"}, 65)...), ErrTooLarge},
		"scans":          {append(many, repeat(Step{Op: OpCount, Key: "x", End: "y"}, 1025)...), ErrTooLarge},
		"no key":         {[]Step{{Op: OpGet}}, ErrInvalid},
		"long key":       {[]Step{set(strings.Repeat("k", MaxKey+1), "")}, ErrInvalid},
		"set of a range": {[]Step{{Op: OpSet, Key: "a", End: "b"}}, ErrInvalid},
		"unknown step":   {[]Step{{Op: OpRelease + 1, Key: "k"}}, ErrInvalid},
	} {
		o := NewWriteBuffer(emptyView{})
		if _, err := o.Run(&Program{Steps: c.steps}); !errors.Is(err, c.want) || o.Effects().Writes() != (c.want == nil) {
			t.Errorf("%s: got error %v and %d effects, want %v", name, err, len(o.Effects().Steps), c.want)
		}
	}
}

// Every field of the samples is set, so that a field that the codec omits fails the round trip.
var (
	sampleProgram = Program{
		Guards: []Guard{{"a", "b", 1}},
		Steps: []Step{
			{OpSet, "k", "", []byte("v"), -2, 3, IfMod, 4, WhenLater, Expiry{At, 5}, 6, true, math.MaxUint64, 7, ReturnNew, true, true, 8},
			{Op: OpGet, End: "\x00"},
		},
	}
	sampleOutcome = Outcome{true, true, 1, []Result{{Unmet, math.MinInt64, []Entry{{"k", []byte("v"), 2, 3, 4, 5, 6, 7}}, true}, {}}}
)

type message[T any] interface {
	*T
	AppendBinary([]byte) ([]byte, error)
	UnmarshalBinary([]byte) error
}

// roundTrip checks that want survives encoding, and returns its encoding.
func roundTrip[T any, P message[T]](t testing.TB, want T) []byte {
	t.Helper()
	var got T
	b, err := P(&want).AppendBinary(nil)
	if err = errors.Join(err, P(&got).UnmarshalBinary(b)); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v, want %+v", got, err, want)
	}
	return b
}

// The encoding is part of the Raft log and of snapshots, so it must never change.
func TestEncodingIsStable(t *testing.T) {
	const (
		program = "\x01\x01a\x01b\x01\x02\x03\x01k\x00\x01v\x03\x04\x02\x03\x0a\x03\x03\x04\x06\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x07\x08\x07" +
			"\x01\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
		outcome = "\x03\x02\x02\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x01\x01\x01k\x01v\x0a\x02\x03\x04\x06\x07\x00\x00\x00\x00"
	)
	if got := roundTrip(t, sampleProgram); string(got) != program {
		t.Errorf("program: got %q", got)
	}
	if got := roundTrip(t, sampleOutcome); string(got) != outcome {
		t.Errorf("outcome: got %q", got)
	}
	for n := range len(program) {
		if err := new(Program).UnmarshalBinary([]byte(program[:n])); !errors.Is(err, ErrInvalid) {
			t.Errorf("program truncated to %d bytes: %v", n, err)
		}
	}
}

// FuzzProgram checks that any program that decodes also runs, and that both it and its outcome
// survive encoding.
func FuzzProgram(f *testing.F) {
	f.Add(roundTrip(f, sampleProgram))
	f.Add(roundTrip(f, Program{Steps: []Step{set("k", "1.5"), {Op: OpAddFloat, Key: "k", Value: []byte("1e3"), Return: ReturnNew}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var p Program
		if p.UnmarshalBinary(b) != nil {
			return
		}
		roundTrip(t, p)
		if out, _, err := Evaluate(emptyView{}, &p); err == nil {
			encoded, _ := out.AppendBinary(nil)
			if err := out.UnmarshalBinary(encoded); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func FuzzOutcome(f *testing.F) {
	f.Add(roundTrip(f, sampleOutcome))
	f.Fuzz(func(t *testing.T, b []byte) {
		if o := (Outcome{}); o.UnmarshalBinary(b) == nil {
			roundTrip(t, o)
		}
	})
}
