/** How often a node sends an empty response on an idle PubSub stream. Clients detect a dead node by their absence. */
export const keepAliveMs = 5_000
