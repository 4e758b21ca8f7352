/** The gRPC metadata entry in which a caller names the ID of its cluster. A node of another cluster rejects the call. */
export const clusterHeader = 'roundhouse-cluster'
