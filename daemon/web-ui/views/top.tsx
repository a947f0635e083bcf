// The bar at the top of the page, with the switch between light and dark. The whole page and the playground's single
// file both use it.
//
// The look follows the system until the switch sets `data-look` on the root element, which look.css reads. The choice
// is not stored, so a reload resets it.

import type { ComponentChildren } from 'preact';

export function TopBar({ children }: { children: ComponentChildren }) {
  const icon = document.querySelector<HTMLLinkElement>('link[rel=icon]')?.href;
  return (
    <header class="top">
      <span class="mark">
        <img src={icon} alt="" width={16} height={16} />
        synod
      </span>
      {children}
      <button type="button" aria-label="Switch between light and dark" onClick={toggleTheme}>
        <span class="half" />
      </button>
    </header>
  );
}

function toggleTheme(): void {
  const root = document.documentElement;
  const look =
    root.getAttribute('data-look') ?? (matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light');
  root.setAttribute('data-look', look === 'dark' ? 'light' : 'dark');
}
