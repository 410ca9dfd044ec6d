package machine

import (
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
)

// BenchmarkApply applies commands to a keyspace of 100,000 keys: an overwrite, a put of
// a new key, a conditional transaction with 4 operations, an increment of one key, an
// overwrite at ProgramLevel, and a put with a request ID.
// Each runs with and without creating a view every 64 commands, as a replica that
// serves reads does.
func BenchmarkApply(b *testing.B) {
	const keys = 100_000
	name := func(i int) string { return fmt.Sprintf("key/%08d", i) }
	value := make([]byte, 100)
	for _, c := range []struct {
		name    string
		command func(i int) Command
	}{
		{"put", func(i int) Command {
			return Command{Body: &Txn{Then: []Op{&Put{Key: name(i * 7919 % keys), Value: value}}}}
		}},
		{"new", func(i int) Command { return Command{Body: &Txn{Then: []Op{&Put{Key: name(keys + i), Value: value}}}} }},
		{"txn", func(i int) Command {
			k := name(i * 7919 % keys)
			return Command{Body: &Txn{
				Compares: []Compare{{Span: Span{Key: k}, Target: TargetVersion, Relation: Greater}},
				Then:     []Op{&Put{Key: k, Value: value}, &Put{Key: k + "/x", Value: value}, &Get{Span: Span{Key: k}}, &Delete{Span: Span{Key: k + "/y"}}},
			}}
		}},
		{"increment", func(int) Command {
			return Command{Time: Time{Clock: 1}, Body: &Run{&program.Program{Steps: []program.Step{{Op: program.OpAdd, Key: "hot", N: 1}}}}}
		}},
		{"stamped put", func(i int) Command {
			return Command{Time: Time{Clock: 1}, Body: &Txn{Then: []Op{&Put{Key: name(i * 7919 % keys), Value: value}}}}
		}},
		{"request", func(i int) Command {
			return Command{
				Request: Request{Client: name(i % 100), Number: uint64(i/100 + 1), Floor: uint64(i / 100)},
				Body:    &Txn{Then: []Op{&Put{Key: name(i * 7919 % keys), Value: value}}},
			}
		}},
	} {
		for _, views := range []bool{false, true} {
			b.Run(fmt.Sprintf("%s/views=%v", c.name, views), func(b *testing.B) {
				m := New()
				for i := range keys {
					m.Apply(uint64(i+1), encode(b, Command{Body: &Txn{Then: []Op{&Put{Key: name(i), Value: value}}}}))
				}
				if c.command(0).Time != (Time{}) {
					m.level = ProgramLevel
				}
				cmds := make([][]byte, b.N)
				for i := range cmds {
					cmds[i] = encode(b, c.command(i))
				}
				b.ReportAllocs()
				b.ResetTimer()
				for i, cmd := range cmds {
					if res := m.Apply(uint64(keys+i+1), cmd); res.Err != nil {
						b.Fatal(res.Err)
					}
					if views && i%64 == 0 {
						m.View()
					}
				}
			})
		}
	}
}

// BenchmarkView measures the cost of creating a view after a command.
func BenchmarkView(b *testing.B) {
	m := populated(b)
	b.ReportAllocs()
	for b.Loop() {
		m.view = nil
		m.View()
	}
}
