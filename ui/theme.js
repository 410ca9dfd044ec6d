// The color theme. It follows the system setting unless the user selects dark or light.

const themes = ['system', 'dark', 'light']
let selected = 0

try {
  selected = Math.max(0, themes.indexOf(localStorage.getItem('theme') ?? ''))
} catch {
  // Storage is disabled; use the default.
}

const apply = () => { document.documentElement.className = selected ? themes[selected] : '' }

export const theme = () => themes[selected]

export function nextTheme() {
  selected = (selected + 1) % themes.length
  try {
    localStorage.setItem('theme', themes[selected])
  } catch {
    // Storage is disabled, so the choice lasts until the page is reloaded.
  }
  apply()
  dispatchEvent(new Event('theme'))
}

apply()
