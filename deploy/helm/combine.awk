# Reads the objects from kustomize, and then the output of divide.awk. Prints each workload in its place, and the line
# end after each object. The added objects precede the last workload, by which time their namespace exists.

NR == FNR && /^[{]"apiVersion":"apps\// { workloads[++count] = $0; next }
NR == FNR { added = added $0 "\n" end "\n"; next }

$0 == "workload" {
	$0 = workloads[++printed]
	if (printed == count) printf "%s", added
}

{ print $0 "\n" end }
