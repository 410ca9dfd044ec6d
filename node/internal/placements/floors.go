package placements

import (
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
)

// noteFloor records the floor of an entry of any placement table. The caller must hold c.mu.
func (c *Cache) noteFloor(k *placement.Keyspace) {
	if floor := k.CurrentFloor(); floor.Value > c.floors[k.Name].Value && !k.Shared && k.Name != host.System {
		c.floors[k.Name] = floor
	}
}

// NoteToken records a fencing token that some table has issued in a keyspace, as if it were a floor.
func (c *Cache) NoteToken(name string, token uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noteFloor(&placement.Keyspace{Name: name, Floor: placement.Floor{Value: token}})
}

// IsExceeded reports whether some entry has had a higher floor than e.
func (c *Cache) IsExceeded(e host.Entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.floors[e.Keyspace.Name].Value > e.Keyspace.CurrentFloor().Value
}

// ExceededFloors returns the floors that other tables have for the keyspaces of the chosen one, if they are higher.
func (c *Cache) ExceededFloors() map[string]placement.Floor {
	c.mu.Lock()
	defer c.mu.Unlock()
	exceeded := make(map[string]placement.Floor)
	for name, highest := range c.floors {
		if e, ok := c.entries.Load(name); ok && !e.Keyspace.Removed && e.Keyspace.CurrentFloor().Value < highest.Value {
			exceeded[name] = highest
		}
	}
	return exceeded
}
