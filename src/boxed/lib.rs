//! `#[boxed]` makes an `async fn` return a boxed future.
//!
//! The body of a plain `async fn` is compiled again in every crate that awaits it, with all that it awaits,
//! and is checked for `Send` again in every task that does. A box ends both, at the cost of one allocation
//! per call. The crate `async-recursion` boxes too, but drops the unused parts of arguments before the future
//! runs, which would release guards and leases early.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{parse_macro_input, parse_quote, FnArg, ItemFn, Lifetime, ReceiverKind, ReturnType};

/// Names the elided lifetimes of a signature, so that the box can be bound by them.
#[derive(Default)]
struct LifetimeNamer {
    /// One for each `'_`, since a type may be invariant in it.
    added: Vec<Lifetime>,
}

impl VisitMut for LifetimeNamer {
    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert(parse_quote!('future));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            lifetime.ident = format_ident!("inner{}", self.added.len());
            self.added.push(lifetime.clone());
        }
    }

    /// The lifetimes in `Fn(&T)` belong to the callback.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
}

/// For functions without generic parameters; the others are compiled for each caller anyway.
#[proc_macro_attribute]
pub fn boxed(_options: TokenStream, function: TokenStream) -> TokenStream {
    let ItemFn { attrs, vis, mut sig, block, .. } = parse_macro_input!(function);
    if sig.asyncness.take().is_none() || !sig.generics.params.is_empty() {
        let error =
            syn::Error::new_spanned(sig, "#[boxed] needs an async function without generic parameters");
        return error.into_compile_error().into();
    }
    let mut namer = LifetimeNamer::default();
    // As in an `async fn`, every argument moves into the future whole.
    let mut captures = Vec::new();
    for (place, argument) in sig.inputs.iter_mut().enumerate() {
        namer.visit_fn_arg_mut(argument);
        captures.push(match argument {
            FnArg::Receiver(syn::Receiver { kind, self_token, .. }) => {
                if let ReceiverKind::Reference(_, lifetime, _) = kind {
                    lifetime.get_or_insert(parse_quote!('future));
                }
                quote!(let _ = &#self_token;)
            }
            FnArg::Typed(typed) => match &*typed.pat {
                syn::Pat::Ident(syn::PatIdent { ident, .. }) => quote!(let _ = &#ident;),
                _ => {
                    let name = format_ident!("argument{place}");
                    let pattern = std::mem::replace(&mut *typed.pat, parse_quote!(#name));
                    quote!(let _ = &#name; let #pattern = #name;)
                }
            },
        });
    }
    let (inner, statements) = (namer.added, block.stmts);
    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    sig.generics = parse_quote!(<'future #(, #inner: 'future)*>);
    sig.output = parse_quote!(-> ::futures::future::BoxFuture<'future, #output>);
    quote! {
        #(#attrs)* #vis #sig {
            Box::pin(async move {
                // Lets the body's results coerce to the declared type.
                if let Some(never) = None::<#output> {
                    return never;
                }
                #(#captures)*
                #(#statements)*
            })
        }
    }
    .into()
}
