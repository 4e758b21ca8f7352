/** The CPU section of INFO. */
import { tryReadText } from '../../base/lib/read-text.ts'

/** Linux reports times to programs in this unit, whatever its timer frequency. */
const tickUs = 10_000

const secondsOf = (us: number): string => (us / 1e6).toFixed(6)

export function cpuTimes(): Record<string, string> {
  const { user, system } = process.cpuUsage()
  return { used_cpu_sys: secondsOf(system), used_cpu_user: secondsOf(user), ...linuxTimes() }
}

/** Returns nothing on other systems, or if no file descriptor is free. */
function linuxTimes(): Record<string, string> {
  const line = tryReadText('/proc/thread-self/stat')
  if (line === null) return {}
  // Fields are numbered as in proc(5). The second one is the program's name, which can contain spaces.
  const fromThird = line.slice(line.lastIndexOf(')') + 2).split(' ')
  const field = (number: number) => secondsOf(Number(fromThird[number - 3]) * tickUs)
  return {
    used_cpu_sys_children: field(17),
    used_cpu_user_children: field(16),
    used_cpu_sys_main_thread: field(15),
    used_cpu_user_main_thread: field(14),
  }
}
