package sweep

// family is a group of stories with its own actions and rules. The rules for volumes apply in every family.
type family struct {
	name    string
	stories map[string]story
	actions map[string]step
	// watches are the resources whose watch is worth freezing.
	watches []string
	// publishesCapacity turns on storage capacity, topology and late binding.
	publishesCapacity bool
	// check is called once everything is repaired, and the PVCs have been served.
	check func(*world)
}

var families = []*family{
	{
		name:    "volumes",
		stories: volumeStories,
		actions: volumeActions,
		watches: []string{string(pvs), string(pvcs), string(classes), string(attachments)},
		check:   (*world).checkRebinding,
	},
	{
		name:              "capacity",
		stories:           capacityStories,
		actions:           capacityActions,
		watches:           []string{string(classes), string(capacities), string(nodes), string(csiNodes)},
		publishesCapacity: true,
		check:             (*world).checkCapacity,
	},
	{
		name:    "copies",
		stories: copyStories,
		actions: copyActions,
		watches: []string{string(pvs), string(pvcs)},
		check:   (*world).checkSources,
	},
}

// stories has the stories of all families.
var stories = func() map[string]story {
	all := map[string]story{}
	for _, f := range families {
		for name, s := range f.stories {
			s.family = f
			all[name] = s
		}
	}
	return all
}()
