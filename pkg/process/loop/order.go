package loop

import "container/list"

// line is a queue of waiting items. A line can contain other lines, which is how fairQueue combines
// priorities with round-robin turns. The properties that decide an item's position must not change
// while the item waits.
type line[T comparable] interface {
	push(item T)
	// remove removes an item that is in the line.
	remove(item T)
	// pop removes and returns the next item. It returns false if no item may leave now.
	pop() (T, bool)
	empty() bool
}

// fifo is a first-in, first-out line. The zero value is empty.
type fifo[T comparable] struct {
	items    list.List
	elements map[T]*list.Element
}

func (f *fifo[T]) push(item T) {
	if f.elements == nil {
		f.elements = map[T]*list.Element{}
	}
	f.elements[item] = f.items.PushBack(item)
}

func (f *fifo[T]) remove(item T) {
	f.items.Remove(f.elements[item])
	delete(f.elements, item)
}

func (f *fifo[T]) pop() (T, bool) {
	for item := range f.all {
		f.remove(item)
		return item, true
	}
	var none T
	return none, false
}

func (f *fifo[T]) empty() bool { return f.items.Len() == 0 }

// all yields the items in order. A caller that changes the line must stop iterating.
func (f *fifo[T]) all(yield func(T) bool) {
	for element := f.items.Front(); element != nil; element = element.Next() {
		if item, _ := element.Value.(T); !yield(item) {
			return
		}
	}
}

// roundRobin is a line that divides its items into groups, which take turns.
type roundRobin[G, T comparable] struct {
	groupOf func(T) G
	newLine func() line[T]
	// paused is optional, and reports whether a group must wait. A paused group keeps its turn.
	paused func(G) bool

	// groups holds the line of each group that has items.
	groups map[G]line[T]
	// turns holds the same groups, starting with the one whose turn is next.
	turns fifo[G]
}

func (r *roundRobin[G, T]) push(item T) {
	if r.groups == nil {
		r.groups = map[G]line[T]{}
	}
	group := r.groupOf(item)
	if r.groups[group] == nil {
		r.groups[group] = r.newLine()
		r.turns.push(group)
	}
	r.groups[group].push(item)
}

func (r *roundRobin[G, T]) remove(item T) {
	group := r.groupOf(item)
	r.groups[group].remove(item)
	r.dropIfEmpty(group)
}

func (r *roundRobin[G, T]) pop() (T, bool) {
	for group := range r.turns.all {
		if r.paused != nil && r.paused(group) {
			continue
		}
		if item, ok := r.groups[group].pop(); ok {
			// The group has had its turn, and goes to the back.
			r.turns.remove(group)
			r.turns.push(group)
			r.dropIfEmpty(group)
			return item, true
		}
	}
	var none T
	return none, false
}

func (r *roundRobin[G, T]) empty() bool { return len(r.groups) == 0 }

func (r *roundRobin[G, T]) dropIfEmpty(group G) {
	if r.groups[group].empty() {
		delete(r.groups, group)
		r.turns.remove(group)
	}
}

// maxOvertakes is how many items in a row may overtake a low-priority item, which must not starve.
const maxOvertakes = 9

// priority is a line in which some items overtake the others.
type priority[T comparable] struct {
	isLow func(T) bool
	high  line[T]
	low   line[T]

	// overtakes counts the consecutive items that left ahead of a waiting low-priority item.
	overtakes int
}

func (p *priority[T]) push(item T)   { p.lineOf(item).push(item) }
func (p *priority[T]) remove(item T) { p.lineOf(item).remove(item) }
func (p *priority[T]) empty() bool   { return p.high.empty() && p.low.empty() }

func (p *priority[T]) pop() (T, bool) {
	first := p.high
	second := p.low
	if p.overtakes >= maxOvertakes {
		first, second = second, first
	}
	item, ok := first.pop()
	if !ok {
		item, ok = second.pop()
	}

	switch {
	case !ok:
		// No item left the line, so the count stays the same.
	case p.isLow(item) || p.low.empty():
		p.overtakes = 0
	default:
		p.overtakes++
	}
	return item, ok
}

func (p *priority[T]) lineOf(item T) line[T] {
	if p.isLow(item) {
		return p.low
	}
	return p.high
}
