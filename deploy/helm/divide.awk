# Reads an object in JSON from each line. Writes the workloads to the file chart, and prints all other objects, with the
# word "workload" in the place of each workload. A hook counts as another object, because Helm 3 leaves hooks alone too.

/^[{]"apiVersion":"rbac[^"]*","kind":"Role",.*"name":"csi-provisioner-leases:/ {
	print "csi-provisioner is already swapped into these manifests: pass the driver's own" | "cat >&2"
	exit 1
}

# The second pattern skips the keys and values of the annotations that precede that of a hook.
/^[{]"apiVersion":"apps\// && !/^[{][^{]*"metadata":[{]"annotations":[{]("([^"\\]|\\.)*"[:,])*"helm[.]sh\/hook":/ {
	print "---\n" $0 >chart
	$0 = "workload"
}

{ print }
