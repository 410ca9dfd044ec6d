package crdt

// Rewrite removes exactly the given live cells, and adds copies of other cells with new dots. It
// exists for meshkv's undo, and is not covered by the compatibility promise. Unlike the other
// methods of a Draft, it checks no types and leaves concurrent cells in place.
func (d *Draft) Rewrite(remove []*Cell, add []Cell) error {
	for _, c := range remove {
		if err := d.remove(c); err != nil {
			return err
		}
	}
	d.keyTTL = 0
	for _, c := range add {
		if err := d.add(c); err != nil {
			return err
		}
	}
	return nil
}
