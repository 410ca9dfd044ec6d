// The status that members report about themselves, for the views that show more members than the observers.
import { useEffect } from 'preact/hooks'
import { cluster, notify, refreshReport } from './cluster.js'

/** Requests are started a few at a time, so that leaving a page cancels the rest. */
const maxConcurrentRequests = 3

/** Keeps cluster.reports up to date for those of the members that are alive. @param {Member[]} members @param {number} intervalMs */
export function useReports(members, intervalMs) {
  const names = members.filter((m) => m.status === 'alive' && m.name !== cluster.status?.name).map((m) => m.name)
  useEffect(() => {
    let canceled = false
    const refresh = async () => {
      const queue = document.hidden ? [] : [...names]
      await Promise.all(Array.from({ length: maxConcurrentRequests }, async () => {
        for (let name; !canceled && (name = queue.shift());) await refreshReport(name).then(notify)
      }))
      if (!canceled) timer = setTimeout(refresh, intervalMs)
    }
    let timer = setTimeout(refresh, 150) // debounces typing in a filter
    return () => {
      canceled = true
      clearTimeout(timer)
    }
  }, [names.join()])
}
