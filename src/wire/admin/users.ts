/** The call that lists the users and the use of their passwords. */
import type { AdminCalls } from './call.ts'

export const userCalls = {
  listUsers: {
    need: 'admin',
    audit: null,
    routes: [{ method: 'GET', path: '/users', summary: 'Returns the passwords of each user and their use' }],
    async run(_, node) {
      const { passwords, missing } = await node.passwordUse()
      return {
        passwords: passwords.map(({ user, id, isOld, connections, usedMs, nodes }) => ({
          user,
          id,
          old: isOld,
          connections,
          lastUsedMs: BigInt(usedMs),
          nodes: [...nodes],
        })),
        missingNodes: [...missing],
      }
    },
  },
} satisfies Partial<AdminCalls>
