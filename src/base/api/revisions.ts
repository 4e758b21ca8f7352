/**
 * The revision that clients get for a call that has used several shards, or none. The field cannot be left out, because it would then read
 * as 0, which matches a missing key. A shard's history starts at 1, and every write has a higher revision. So no comparison accepts
 * revision 1, and it is too old as a fencing token.
 */
export const noRevision = 1

/** Within a node, such a call has the revision 0. */
export const shownRevision = ({ revision }: { readonly revision: number }): number => revision || noRevision
